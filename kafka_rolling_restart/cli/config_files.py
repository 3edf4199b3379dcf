"""Find, parse and validate the cluster file: the YAML file that describes a cluster type."""

import os
import re
import shlex
import stat
from collections.abc import Iterable, Mapping
from dataclasses import replace
from difflib import get_close_matches
from itertools import chain
from pathlib import Path
from typing import Any

from kafka_rolling_restart.cli.options import make_parser
from kafka_rolling_restart.errors import UsageError
from kafka_rolling_restart.network import explain_invalid_host
from kafka_rolling_restart.registry.base import joined
from kafka_rolling_restart.settings.paths import (
    MIB,
    TEXT_LIMIT,
    expanded,
    home,
    planted,
    read_limited,
)
from kafka_rolling_restart.settings.run import ClusterConfig
from kafka_rolling_restart.text import MASK, decoded, shorten

OPTIONS = "rolling_restart"
KEYS = ("zookeeper", "broker_list", "command_config", OPTIONS)
MAX_EXPANDED = 4 * MIB  # characters, with each alias replaced by its value
KINDS: dict[type, str] = {
    dict: "a mapping, with lines such as `name: value`",
    list: "a list of 'host:port'",
    str: "a string",
}
LABEL = r"[A-Za-z0-9_](?:[A-Za-z0-9_-]*[A-Za-z0-9_])?"
HOST = rf"(?:\[[0-9A-Fa-f:.]+(?:%[\w.-]+)?\]|{LABEL}(?:\.{LABEL})*\.?)"
PORT = r"(?:6553[0-5]|655[0-2]\d|65[0-4]\d{2}|6[0-4]\d{3}|[1-5]\d{4}|[1-9]\d{0,3})"
ADDRESS = re.compile(rf"(?:[A-Z][A-Z0-9_-]*://)?({HOST}):({PORT})")  # may start with LISTENER://
BARE_IPV6 = re.compile(r"(?:\w+://)?(?:[0-9A-Fa-f.]*:){2,}[0-9A-Fa-f.]*(?:%[\w.:-]+)?")
ZOOKEEPER = re.compile(rf"{HOST}(?::{PORT})?(?:,\s*{HOST}(?::{PORT})?)*(?:(?:/[^\s,/]+)*/?)?")


def directories(base_path: str | None, environ: Mapping[str, str]) -> list[Path]:
    """Return the directories to search for the cluster file, in order."""
    named = [base_path, environ.get("KAFKA_DISCOVERY_DIR")]
    given = [expanded(directory) for directory in named if directory]
    return [*given, home(environ) / ".kafka_discovery", Path("/etc/kafka_discovery")]


def load(cluster_type: str, name: str | None, search_path: list[Path]) -> ClusterConfig:
    """Return the cluster ``name`` of a type, or the type's local cluster if no name is given.

    Raises `UsageError`, in one line that names the file, if anything is missing or wrong.
    """
    path, text = _read(cluster_type, search_path)
    try:
        content, warnings = _parsed(text)
        clusters = _check(content.get("clusters"), dict, "clusters")
        chosen = _choose(name, content, clusters)
        settings = _check(clusters[chosen], dict, f"clusters.{chosen}")
        options = make_parser()._option_string_actions
        for key in settings:
            if key not in KEYS and f"--{key}" in options:
                text = f"clusters.{chosen}.{key} has no effect here: move it under {OPTIONS}"
                warnings.append(text)
        cluster = _cluster(cluster_type, chosen, settings, path)
        return replace(cluster, warnings=tuple(f"{path}: {line}" for line in warnings))
    except UsageError as error:
        raise UsageError(f"{path}: {error}", code=error.code) from error


def of_zookeeper(hosts: str) -> ClusterConfig:
    address = _zookeeper(hosts, "--zookeeper", "zookeeper-address-invalid")
    return ClusterConfig("", address, address, (), None)


def of_bootstrap(servers: str) -> ClusterConfig:
    addresses = _addresses(servers, "--bootstrap-server")
    return ClusterConfig("", joined(addresses[0]), "", (), None, addresses)


def known_types(search_path: list[Path]) -> list[str]:
    return sorted({file.stem for directory in search_path for file in directory.glob("*.y*ml")})


def known_names(cluster_type: str, search_path: list[Path]) -> list[str]:
    """Return the clusters of a type, or none if its file is missing or wrong."""
    try:
        content, _duplicates = _parsed(_read(cluster_type, search_path)[1])
        return sorted(_check(content.get("clusters"), dict, "clusters"))
    except UsageError:
        return []


def _read(cluster_type: str, search_path: list[Path]) -> tuple[Path, str]:
    """Return the path and the text of the first file of a type. If it cannot be read, the search
    ends: the next directory may have another cluster of this name."""
    is_name = "/" not in cluster_type  # --discovery-base-path gives another directory
    files = [f"{cluster_type}.yaml", f"{cluster_type}.yml"] if is_name else []
    for path in [directory / file for file in files for directory in search_path]:  # .yaml first
        try:
            return path, decoded(read_limited(path, TEXT_LIMIT, code="configuration-invalid"))
        except (FileNotFoundError, NotADirectoryError):
            continue
        except OSError as error:
            raise UsageError(
                f"{path}: cannot be read: {error.strerror}", code="configuration-unreadable"
            ) from error
    advice = "Check --cluster-type and --discovery-base-path"
    if cluster_type.endswith((".yaml", ".yml")):
        advice = "Leave out .yaml"
    raise UsageError(
        f"no {cluster_type}.yaml in {', '.join(map(str, search_path))}; available cluster types: "
        f"{_names(known_types(search_path))}. {advice}, or connect without a file, using "
        "--bootstrap-server or --zookeeper",
        code="cluster-type-unknown",
    )


def _parsed(text: str) -> tuple[dict[str, Any], list[str]]:
    """Return the content of a file, and a warning for each duplicate key."""
    import yaml  # imported here, so that --help does not have to load it

    duplicates: list[str] = []
    try:
        # text that was copied from a web page may have no-break spaces
        root = yaml.compose(text.replace("\xa0", " "), Loader=yaml.SafeLoader)
        if root and _expanded_size(root, {}) > MAX_EXPANDED:
            raise invalid(
                f"YAML aliases expand beyond the {MAX_EXPANDED // MIB} MiB limit. Use fewer "
                "nested aliases"
            )
        content = _check(_content(root, duplicates) if root else {}, dict, "the file")
    except (yaml.YAMLError, RecursionError) as error:
        mark = getattr(error, "problem_mark", None)
        if mark:
            problem = getattr(error, "problem", None)
            reason = f"line {mark.line + 1}, column {mark.column + 1}: {problem}"
        else:
            reason = shorten(str(error))
        raise invalid(f"is not valid YAML: {reason}") from error
    return content, list(dict.fromkeys(duplicates))


def _expanded_size(node: Any, sizes: dict[Any, int]) -> int:
    """Return the size of a YAML node with its aliases expanded. ``sizes`` has the nodes that were
    measured already, so the time is linear in the size of the file."""
    if node.id == "scalar":
        return 1 + len(node.value)
    if node not in sizes:
        size = 1
        for child in node.value if node.id == "sequence" else chain(*node.value):
            size += _expanded_size(child, sizes)
        sizes[node] = size
    return sizes[node]


def _content(node: Any, duplicates: list[str]) -> Any:
    """Return the content of a YAML node, with each scalar as it was written: 1.10, no and 0600
    stay strings. A duplicate key keeps its last value, and adds a warning to ``duplicates``."""
    if node.id == "scalar":
        return None if node.tag == "tag:yaml.org,2002:null" else node.value
    if node.id == "sequence":
        return [_content(item, duplicates) for item in node.value]
    merged: dict[str, Any] = {}
    own: dict[str, Any] = {}
    lines: dict[str, int] = {}
    for key, value in node.value:
        name = key.value if key.id == "scalar" else str(_content(key, duplicates))
        line = key.start_mark.line + 1
        if key.tag == "tag:yaml.org,2002:merge":
            for source in reversed(value.value if value.id == "sequence" else [value]):
                merged |= _check(_content(source, duplicates), dict, name)
            continue
        if name in own:
            where = f"on lines {lines[name]} and {line}"
            duplicates.append(
                f"{name} appears twice, {where}: the last one wins. Remove the duplicate"
            )
        own[name] = _content(value, duplicates)
        lines[name] = line
    return merged | own


def _check(value: Any, kind: type, where: str, default: Any = None) -> Any:
    """Return a value, or ``default`` if it is missing. Raises `UsageError`, naming ``where``, if
    the value is not of type ``kind``."""
    if value is None and default is not None:
        return default
    if value is None:
        raise invalid(f"{where} is missing or empty: it must be {KINDS[kind]}")
    if not isinstance(value, kind):
        actual = "a list" if isinstance(value, list) else "a mapping"
        if isinstance(value, str):
            actual = shorten(repr(value))
        raise invalid(f"{where} must be {KINDS[kind]}, not {actual}")
    return value


def _choose(name: str | None, content: Mapping[str, Any], clusters: Mapping[str, Any]) -> str:
    if OPTIONS in content or OPTIONS in clusters:
        raise invalid(
            f"{OPTIONS} is not under a cluster, so its options would have no effect. Move it under "
            f"a cluster, next to its broker_list: {_names(clusters.keys() - {OPTIONS})}"
        )
    where = "--cluster-name"
    if name is None:
        where = "local_config.cluster"
        local = _check(content.get("local_config"), dict, "local_config", default={})
        name = _check(local.get("cluster"), str, where, default="")
    if not name:
        text = f"has no {where}, so select one with --cluster-name: {_names(clusters)}"
        raise UsageError(text, code="cluster-name-missing")
    if name not in clusters:  # YAML reads the name 1.10 as 1.1, which older versions used
        name = next((cluster for cluster in clusters if _as_yaml(cluster) == _as_yaml(name)), name)
    if name not in clusters:
        raise UsageError(
            f"there is no cluster {name!r}; the file has: {_names(clusters)}. Check {where}",
            code="cluster-name-unknown",
        )
    return name


def _as_yaml(name: str) -> str:
    import yaml

    if "*" in name:  # not a number or a date, and its aliases would be expanded without a limit
        return name
    try:
        return str(yaml.safe_load(name))
    except (yaml.YAMLError, ValueError):  # such as the date 2026-99-99
        return name


def _cluster(cluster_type: str, name: str, settings: dict[str, Any], path: Path) -> ClusterConfig:
    where = f"clusters.{name}."
    for key in settings.keys() - set(KEYS):  # other programs may use them
        meant = get_close_matches(key.lower().replace("-", "_"), KEYS, n=1, cutoff=0.85)
        if meant and meant[0] not in settings:
            raise invalid(f"{where}{key} is not a known key; did you mean {meant[0]!r}?")
    zookeeper = _check(settings.get("zookeeper"), str, f"{where}zookeeper", default="")
    brokers = settings.get("broker_list")
    if isinstance(brokers, str):
        brokers = [address.strip() for address in brokers.split(",") if address.strip()]
    brokers = _check(brokers, list, f"{where}broker_list")
    config = _check(settings.get("command_config"), str, f"{where}command_config", default="")
    if not all(isinstance(address, str) for address in brokers) or not (zookeeper or brokers):
        raise invalid(
            f"{where}broker_list must be {KINDS[list]}. A ZooKeeper cluster needs `zookeeper` "
            "as well"
        )
    servers = ",".join(address.rpartition("://")[2] for address in brokers)  # any listener
    options = _check(settings.get(OPTIONS, {}), dict, f"{where}{OPTIONS}")
    if OPTIONS in settings:
        _require_trusted(path, f"{where}{OPTIONS} controls what runs on the broker hosts")
    bootstrap: tuple[tuple[str, int], ...] = ()
    if zookeeper:
        zookeeper = _zookeeper(zookeeper, f"{where}zookeeper", "configuration-invalid")
    else:
        bootstrap = _addresses(servers, f"{where}broker_list")
    return ClusterConfig(
        cluster_type,
        name,
        zookeeper=zookeeper,
        broker_list=tuple(brokers),
        path=path,
        bootstrap=bootstrap,
        command_config=config,
        options=options,
    )


def _require_trusted(path: Path, reason: str) -> None:
    """Raise `UsageError` for a file that any user may change, or may have put there.

    The file may be group-writable or owned by another admin, because that is a deliberate choice.
    """
    code = "configuration-permissions"
    if path.stat().st_mode & stat.S_IWOTH:
        fix = f"chmod o-w {shlex.quote(str(path))}"
        raise UsageError(f"this file is world-writable, and {reason}. Run: {fix}", code=code)
    planted_path = planted(path, ("0", str(os.getuid()), os.environ.get("SUDO_UID", "")))
    if planted_path:
        raise UsageError(
            f"any user could have created this file, and {reason}. Check its content, then run as "
            f"root: chown -h root {shlex.quote(str(planted_path))}",
            code=code,
        )


def _zookeeper(value: str, where: str, code: str) -> str:
    text = value.strip().removesuffix(",")
    if not ZOOKEEPER.fullmatch(text):
        actual = _shown_address(value)
        raise UsageError(f"{where} must be 'host:port,host:port/chroot', not {actual}", code=code)
    for host in re.findall(rf"(?:^|,)\s*({HOST})", text):
        _require_host(host, where, code)
    return text


def _addresses(servers: str, where: str) -> tuple[tuple[str, int], ...]:
    addresses = []
    for server in servers.strip().removesuffix(",").split(","):
        address = ADDRESS.fullmatch(server.strip())
        if address is None:
            hint = ""
            if BARE_IPV6.fullmatch(server.strip()):
                hint = ". Put an IPv6 address in brackets, as in [2001:db8::1]:9092"
            raise UsageError(
                f"{where} must be HOST:PORT,HOST:PORT, such as kafka1:9092, not "
                f"{_shown_address(server)}{hint}",
                code="bootstrap-server-invalid",
            )
        _require_host(address[1], where, "bootstrap-server-invalid")
        addresses.append((address[1].strip("[]"), int(address[2])))
    return tuple(addresses)


def _shown_address(text: str) -> str:
    """Leave out what comes before an @, which may be a password."""
    return shorten(repr(re.sub(r"(?s).*@", f"{MASK}@", text)))


def _require_host(host: str, where: str, code: str) -> None:
    if reason := explain_invalid_host(host.strip("[]")):
        raise UsageError(f"{where}: {reason}", code=code)


def invalid(text: str) -> UsageError:
    return UsageError(text, code="configuration-invalid")


def _names(names: Iterable[str]) -> str:
    return ", ".join(sorted(names)) or "none"
