"""The format of the broker settings `listeners` and `advertised.listeners`."""

import re

ENDPOINT = re.compile(r"(.*)://\[?([\w.%:-]*?)\]?:(\d{1,5})\Z")

# The host and port of each listener, by its name in upper case. A host may be empty.
Endpoints = dict[str, tuple[str, int]]


def parse_endpoints(value: str) -> Endpoints:
    """Return the listeners in a setting. Leave out an item that is malformed."""
    matches = (ENDPOINT.match(item.strip()) for item in value.split(","))
    return {match[1].upper(): (match[2], int(match[3])) for match in matches if match}
