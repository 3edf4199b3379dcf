"""A host returns the settings that `parse_properties` finds in the whole file, and no others."""

from random import Random

import pytest

from kafka_rolling_restart.hosts.facts import parse
from kafka_rolling_restart.settings.properties import parse_properties
from tests.support.effort import effort
from tests.support.local.query_script import read_settings

NEEDED_NAMES = ("log.dirs", "log.dir", "metadata.log.dir", "node.id", "advertised.listeners")
OTHER_NAMES = ("ssl.key.password", "log.dirs.old", "early.start.listeners")
INDENTS = ("", "", "  ", "\t", "\f")
SEPARATORS = ("=", " = ", ":", " ", "\t", "\\\n  =")
FRAGMENTS = ("/data", ",", " ", "#", "!", "=", "é", "SSL\\://", "\\\\", "\\u0041", "\\\n", "\\\n\t")
SECRET = "hunter2"


def random_line(random):
    value = "".join(random.choices(FRAGMENTS, k=random.randrange(8)))
    name = random.choice(NEEDED_NAMES + OTHER_NAMES)
    if name in OTHER_NAMES:
        value += random.choice(["", "\\\nlog.dirs="]) + SECRET + random.choice(["", "\\\\"])
    setting = name + random.choice(SEPARATORS) + value
    comment = random.choice("#!") + f"log.dirs={SECRET}" + "\\" * random.randrange(4)
    return random.choice(INDENTS) + random.choice([setting, setting, comment, ""])


def random_file(random):
    text = "\n".join(random_line(random) for _ in range(random.randint(1, 15)))
    return text.replace("\n", random.choice(["\n", "\r\n", "\r"]))


@pytest.mark.parametrize("seed", range(effort(1, full=10)))
def test_host_returns_exactly_the_needed_settings(seed):
    random = Random(seed)
    for _ in range(30):
        text = random_file(random)
        settings = parse_properties(text)

        response = read_settings(text)

        returned = parse_properties("\n".join(line for _key, line in parse(response)))
        assert returned == {name: settings[name] for name in NEEDED_NAMES if name in settings}, text
        assert SECRET not in response, text
