"""How cluster files are located, parsed and validated."""

import os
import pwd
from argparse import ArgumentTypeError
from pathlib import Path

import pytest

from kafka_rolling_restart.cli.config_files import (
    directories,
    known_names,
    known_types,
    load,
    of_bootstrap,
    of_zookeeper,
)
from kafka_rolling_restart.cli.values import host
from kafka_rolling_restart.errors import Refused, UsageError
from kafka_rolling_restart.registry.base import usable_host
from kafka_rolling_restart.settings.paths import home, home_hint

VALID_FILE = """
clusters:
  east: {broker_list: ["a:9092", "b:9092"], zookeeper: "z1:2181,z2:2181/kafka"}
  west: {broker_list: [], zookeeper: "[::1]:2181"}
local_config: {cluster: west}
"""
CLUSTER_KEYS = "broker_list: [kafka1:9092], zookeeper: zk1"
CLUSTER_SETTINGS = f"{{{CLUSTER_KEYS}}}"
BROKER_LIST = "broker_list: [k1:9092]"


def search_path_with_file(directory: Path, text: str) -> list[Path]:
    directory.mkdir(exist_ok=True)
    (directory / "main.yaml").write_text(text)
    return [directory]


def cluster_yaml(settings: str) -> str:
    return f"clusters: {{x: {settings}}}\nlocal_config: {{cluster: x}}"


def load_error(search_path: list[Path], cluster_type: str = "main", name: str | None = None) -> str:
    with pytest.raises(UsageError) as error:
        load(cluster_type, name=name, search_path=search_path)
    assert "\n" not in str(error.value)
    return str(error.value)


def test_a_cluster_is_loaded_by_its_name_or_as_the_local_one(tmp_path: Path) -> None:
    """VALID_FILE defines the clusters east and west, and sets west as the local cluster."""
    cluster = load("main", name="east", search_path=search_path_with_file(tmp_path, VALID_FILE))
    assert (cluster.name, cluster.zookeeper) == ("east", "z1:2181,z2:2181/kafka")
    assert (cluster.broker_list, cluster.path) == (("a:9092", "b:9092"), tmp_path / "main.yaml")
    assert load("main", name=None, search_path=[tmp_path]).name == "west"


def test_first_directory_with_the_cluster_file_wins(tmp_path: Path) -> None:
    search_path = [
        tmp_path / "none",
        *search_path_with_file(tmp_path / "a", VALID_FILE),
        *search_path_with_file(tmp_path / "b", "nonsense"),
    ]
    assert load("main", name="east", search_path=search_path).path == tmp_path / "a" / "main.yaml"


def test_search_order_is_option_then_variable_then_home_then_etc() -> None:
    search_order = directories("/given", {"KAFKA_DISCOVERY_DIR": "/env", "HOME": "/h"})
    expected_order = ["/given", "/env", "/h/.kafka_discovery", "/etc/kafka_discovery"]
    assert list(map(str, search_order)) == expected_order


@pytest.mark.parametrize(
    ("text", "expected_error"),
    [
        ("a: [", "is not valid YAML"),
        ("", "clusters is missing or empty"),
        ("- 1", "must be a mapping"),
        ("clusters: {}", "no local_config.cluster, so select one with --cluster-name: none"),
        ("clusters: {y: {}}\nlocal_config: {cluster: x}", "no cluster 'x'; the file has: y"),
        (cluster_yaml(""), "clusters.x is missing or empty"),
        (
            cluster_yaml("k1"),
            "clusters.x must be a mapping, with lines such as `name: value`, not 'k1'",
        ),
        (
            cluster_yaml("{broker_list: [[k1]]}"),
            "clusters.x.broker_list must be a list of 'host:port'",
        ),
        (cluster_yaml("{broker_list: []}"), "needs `zookeeper` as well"),
        (cluster_yaml("{zookeeper: 'a b', broker_list: []}"), "clusters.x.zookeeper"),
        (cluster_yaml("{zookeeper: 'z:1'}"), "clusters.x.broker_list"),
        (
            cluster_yaml("{broker_list: [k1]}"),
            "x.broker_list must be HOST:PORT,HOST:PORT, such as kafka1:90",
        ),
        (
            cluster_yaml("{broker_list: {a: b}}"),
            "clusters.x.broker_list must be a list of 'host:port'",
        ),
        (
            cluster_yaml(f"{{{BROKER_LIST}, rolling_restart: [pause: 5]}}"),
            "rolling_restart must be a mapping, wit",
        ),
        (
            cluster_yaml(f"{{{BROKER_LIST}, command_config: [1]}}"),
            "clusters.x.command_config must be",
        ),
        (cluster_yaml(f"{{{BROKER_LIST}, command-config: x}}"), "did you mean 'command_config'"),
        (cluster_yaml(f"{{{BROKER_LIST}, Zookeper: x}}"), "did you mean 'zookeeper'"),
        (cluster_yaml("{broker-list: x}"), "did you mean 'broker_list'"),
    ],
)
def test_invalid_cluster_file_is_reported_with_its_path(
    tmp_path: Path, text: str, expected_error: str
) -> None:
    message = load_error(search_path_with_file(tmp_path, text))
    assert message.startswith(str(tmp_path / "main.yaml"))
    assert expected_error in message


@pytest.mark.parametrize(
    ("text", "expected_warning"),
    [
        (
            f"clusters:\n  east: {{}}\n  east: {CLUSTER_SETTINGS}",
            "east appears twice, on lines 2 and 3",
        ),
        (
            "a: &a {zookeeper: 'x y',\n zookeeper: zk1}\n"
            "clusters: {east: {<<: *a, broker_list: []}}",
            "zookeeper appears twice, on lines 1 and 2",
        ),
        (
            f"clusters: {{east: {{{CLUSTER_KEYS}, canary: 1, owner: me}}}}",
            "clusters.east.canary has no",
        ),
    ],
)
def test_duplicate_or_ignored_key_gets_a_warning(
    tmp_path: Path, text: str, expected_warning: str
) -> None:
    cluster = load("main", name="east", search_path=search_path_with_file(tmp_path, text))
    # In every file, the last value of zookeeper is zk1. The last of two duplicates wins.
    assert cluster.zookeeper == "zk1"
    (warning,) = cluster.warnings
    assert warning.startswith(f"{tmp_path}/main.yaml: {expected_warning}")


@pytest.mark.parametrize("name", ["1.10", "no", "01", "null", "2026-11-24", "1:30", "0x1F"])
def test_yaml_names_and_values_are_not_coerced(tmp_path: Path, name: str) -> None:
    settings = "{" + CLUSTER_KEYS + ", rolling_restart: {task-args: 0600}}"
    text = f"clusters: {{{name}: {settings}}}\nlocal_config: {{cluster: '{name}'}}\n"

    cluster = load("main", name=None, search_path=search_path_with_file(tmp_path, text))

    assert (cluster.name, cluster.options) == (name, {"task-args": "0600"})
    assert load("main", name=name, search_path=[tmp_path]) == cluster


@pytest.mark.parametrize(
    ("name_in_file", "requested_name"), [("1.1", "1.10"), ("1.10", "1.1"), ("true", "yes")]
)
def test_cluster_is_found_by_a_yaml_equivalent_name(
    tmp_path: Path, name_in_file: str, requested_name: str
) -> None:
    """YAML reads 1.1 and 1.10 as the same number, and true and yes as the same boolean."""
    search_path = search_path_with_file(
        tmp_path, f"clusters: {{{name_in_file}: {CLUSTER_SETTINGS}}}\n"
    )
    assert load("main", name=requested_name, search_path=search_path).name == name_in_file


def test_an_ipv6_address_may_have_any_zone(tmp_path: Path) -> None:
    search_path = search_path_with_file(
        tmp_path, "clusters: {east: {broker_list: ['[fe80::1%br-lan.2]:9092']}}\n"
    )
    assert load("main", name="east", search_path=search_path).broker_list == (
        "[fe80::1%br-lan.2]:9092",
    )


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "cp1252"])
def test_common_encodings_and_line_endings_are_accepted(tmp_path: Path, encoding: str) -> None:
    """Each variant of VALID_FILE must still yield its local cluster, west."""
    text = f"# für München – ours\n{VALID_FILE}".replace("\n", "\r\n")
    (tmp_path / "main.yml").write_bytes(text.encode(encoding))
    assert load("main", name=None, search_path=[tmp_path]).name == "west"
    assert known_types([tmp_path]) == ["main"]

    # Text that is copied from a web page may contain non-breaking spaces.
    search_path = search_path_with_file(tmp_path, VALID_FILE.replace(" ", "\u00a0"))
    assert load("main", name=None, search_path=search_path).name == "west"


def test_yaml_aliases_and_merge_keys_are_supported(tmp_path: Path) -> None:
    text = """
common: &common {zookeeper: "z1:2181", broker_list: &list ["a:9092", "b:9092"]}
clusters:
  east: {<<: *common}
  west: &west {<<: *common, zookeeper: "z2:2181"}
  both: {<<: [*common, *west]}
local_config: {cluster: east}
"""
    search_path = search_path_with_file(tmp_path, text)
    clusters = [load("main", name=name, search_path=search_path) for name in (None, "west", "both")]

    assert [cluster.zookeeper for cluster in clusters] == ["z1:2181", "z2:2181", "z1:2181"]
    assert {cluster.broker_list for cluster in clusters} == {("a:9092", "b:9092")}
    assert {cluster.warnings for cluster in clusters} == {()}


@pytest.mark.parametrize("name", ["other", "../a/main", "", "main.yaml"])
def test_unknown_cluster_type_lists_the_available_types(tmp_path: Path, name: str) -> None:
    """The directory contains only main.yaml, so main is the only cluster type."""
    message = load_error(search_path_with_file(tmp_path / "a", VALID_FILE), cluster_type=name)
    advice = "Leave out .yaml" if name == "main.yaml" else "Check --cluster-type"
    assert f"no {name}.yaml in {tmp_path}/a; available cluster types: main. {advice}" in message


def test_unset_home_falls_back_to_the_passwd_entry(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.delenv("HOME", raising=False)
    passwd_home = Path(pwd.getpwuid(os.getuid()).pw_dir)

    assert home({}) == passwd_home
    assert home({"HOME": ""}) == passwd_home
    assert home({"HOME": "/h"}) == Path("/h")
    # Error messages get a hint about the fallback only if it was used.
    assert home_hint({"HOME": "/h"}) == ""
    assert " (HOME is not set, so ~/.ssh was resolved under /" in home_hint({})


def test_inaccessible_config_path_is_an_error_and_not_skipped(
    tmp_path: Path,
) -> None:
    # First case: the directory is under the home of an unknown user.
    with pytest.raises(
        UsageError, match="~no-such-user/x: cannot determine the home directory. Set"
    ):
        directories("~no-such-user/x", {})

    # Second case: the cluster file cannot be opened.
    # An overlong file name stands in for a permission error, which root would never get.
    assert "x.yaml: cannot be read: File name too long" in load_error(
        [tmp_path], cluster_type="x" * 300
    )


def test_known_types_and_names_tolerate_missing_or_invalid_files(tmp_path: Path) -> None:
    # Both files are named main.yaml. The valid one defines the clusters east and west.
    valid_path = search_path_with_file(tmp_path / "a", VALID_FILE)
    invalid_path = search_path_with_file(tmp_path / "b", "a: [")
    search_path = [tmp_path / "none", *valid_path, *invalid_path]

    assert known_types(search_path) == ["main"]
    assert known_names("main", search_path) == ["east", "west"]
    assert known_names("main", invalid_path) == known_names("other", search_path) == []


@pytest.mark.parametrize(
    "address",
    [
        "/kafka",
        ":2181",
        "zk:",
        "zk:port",
        "zk:0",
        "zk:65536",
        ",zk1:2181",
        "zk1:2181,,zk2:2181",
        "zk1:2181/kafka,zk2:2181/kafka",
        "zk1:2181;zk2:2181",
        "zk1:2181 zk2:2181",
        "zk1:2181//kafka",
        "zk1:2181/ka fka",
        "http://zk1:2181",
        "[::1:2181",
        "-zk:2181",
        "z..z:1",
        "",
        " ",
        "zk\n1:2181",
    ],
)
def test_invalid_zookeeper_connect_string_is_rejected(address: str) -> None:
    with pytest.raises(UsageError) as error:
        of_zookeeper(address)
    assert str(error.value) == f"--zookeeper must be 'host:port,host:port/chroot', not {address!r}"


@pytest.mark.parametrize(
    "address",
    [
        "zk",
        "zk_1:1/",
        "zk1:2181/kafka/a",
        "[::1]:2181/a/b",
        " zk1, zk2/k/ ",
        "z-1.example.:65535,[fd00::1]:2181, 10.0.0.1/chroot",
    ],
)
def test_valid_zookeeper_connect_string_is_accepted(tmp_path: Path, address: str) -> None:
    cluster = of_zookeeper(address)
    assert cluster.label == cluster.zookeeper == address.strip()
    assert (cluster.path, cluster.broker_list) == (None, ())

    # The same connect string is also accepted in a cluster file.
    search_path = search_path_with_file(
        tmp_path, cluster_yaml(f"{{zookeeper: '{address}', broker_list: []}}")
    )
    assert load("main", name=None, search_path=search_path).zookeeper == address.strip()


@pytest.mark.parametrize(
    "servers",
    [
        "k1",
        "k1:",
        ":9092",
        "k1:0",
        "k1:65536",
        "k1:9092,,k2:9092",
        "http://k1:9092",
        "-k:9092",
        "::1:9092",
    ],
)
def test_invalid_bootstrap_server_is_rejected(servers: str) -> None:
    with pytest.raises(UsageError, match="--bootstrap-server must be HOST:PORT,HOST:PORT,"):
        of_bootstrap(servers)


@pytest.mark.parametrize(
    ("servers", "is_ipv6"),
    [("fd99::1:9092", True), ("k1:9092,SSL://::1", True), ("k1", False), ("k1:9092:1", False)],
)
def test_brackets_are_suggested_only_for_an_ipv6_address(servers, is_ipv6):
    with pytest.raises(UsageError) as raised:
        of_bootstrap(servers)
    assert ("in brackets" in str(raised.value)) == is_ipv6


@pytest.mark.parametrize(
    "servers",
    ["k1:9092, [::1]:9093", "k1:9092,[::1]:9093,", "PLAINTEXT://k1:9092,SSL://[::1]:9093"],
)
def test_first_bootstrap_server_labels_the_cluster(tmp_path: Path, servers: str) -> None:
    other_keys = "command_config: /c, owner: me, config: 3, broker_lists: 3"
    cluster = of_bootstrap(servers)
    assert cluster.bootstrap == (("k1", 9092), ("::1", 9093))
    assert (cluster.label, cluster.zookeeper) == ("k1:9092", "")

    # A cluster file accepts the same servers, and its unrelated keys cause no warning.
    search_path = search_path_with_file(
        tmp_path, cluster_yaml(f"{{broker_list: '{servers}', {other_keys}}}")
    )
    cluster_from_file = load("main", name=None, search_path=search_path)
    assert cluster_from_file.bootstrap == cluster.bootstrap
    assert len(cluster_from_file.broker_list) == 2
    assert (cluster_from_file.command_config, cluster_from_file.warnings) == ("/c", ())


@pytest.mark.parametrize("numeric_host", ["5", "0x7f000001", "127.1", "017700000001", "10.0.0.010"])
def test_ambiguous_numeric_host_is_rejected(tmp_path: Path, numeric_host: str) -> None:
    """The resolver would read these as other IPv4 addresses, such as 127.0.0.1 for 127.1."""
    expected_error = (
        f"'{numeric_host}' is not a valid host: it would be interpreted as the address "
    )
    with pytest.raises(ArgumentTypeError, match=f"^{expected_error}"):
        host(numeric_host)  # parses options such as --jmxproxy-host
    with pytest.raises(Refused, match=f"broker 7 has no usable host: '{numeric_host}'"):
        usable_host(broker_id=7, host=numeric_host)

    brokers = f"k1:9092, {numeric_host}:9092"
    zookeeper = f"zk1, {numeric_host}:2181/kafka"
    with pytest.raises(UsageError, match=f"^--bootstrap-server: {expected_error}"):
        of_bootstrap(brokers)
    with pytest.raises(UsageError, match=f"^--zookeeper: {expected_error}"):
        of_zookeeper(zookeeper)

    message = load_error(
        search_path_with_file(tmp_path, cluster_yaml(f"{{broker_list: '{brokers}'}}"))
    )
    assert f"main.yaml: clusters.x.broker_list: {expected_error}" in message

    message = load_error(
        search_path_with_file(
            tmp_path, cluster_yaml(f"{{zookeeper: '{zookeeper}', broker_list: []}}")
        )
    )
    assert f"main.yaml: clusters.x.zookeeper: {expected_error}" in message


def test_numeric_host_in_brackets_is_rejected() -> None:
    with pytest.raises(UsageError, match="'5' is not a valid host"):
        of_bootstrap("[5]:9092")


def test_unambiguous_host_with_digits_is_accepted() -> None:
    """The tool rejects a numeric host only if the resolver would read it as another address.

    The resolver reads a number with a leading zero as octal. 01 and 007 have the same value in
    octal and decimal, so they are accepted.
    """
    for address in ("10.0.0.10", "127.0.0.01", "127.000.000.007", "5a", "kafka.5", "::1"):
        assert host(address) == usable_host(broker_id=7, host=address) == address
    assert of_bootstrap("127.0.0.01:9092").bootstrap == (("127.0.0.01", 9092),)


def test_a_file_above_the_size_limit_is_refused(tmp_path: Path) -> None:
    # Padded with a comment to exactly 1 MiB, the file still yields its local cluster, west.
    largest_file = VALID_FILE.ljust(2**20, "#")
    search_path = search_path_with_file(tmp_path, largest_file)
    assert load("main", name=None, search_path=search_path).name == "west"

    expected = f"{tmp_path}/main.yaml: the file exceeds the 1 MiB limit"
    assert load_error(search_path_with_file(tmp_path, f"{largest_file}#")).startswith(expected)


@pytest.mark.parametrize("template", ["[{}]", "{{<<: [{}]}}"], ids=["list", "merge key"])
def test_aliases_that_expand_beyond_the_limit_are_refused(tmp_path: Path, template: str) -> None:
    # Each level refers to the previous one ten times, as in a "billion laughs" document.
    lines = [VALID_FILE, "a0: &a0 {key: value}"]
    for level in range(20):
        aliases = ", ".join([f"*a{level}"] * 10)
        lines.append(f"a{level + 1}: &a{level + 1} {template.format(aliases)}")
    text = "\n".join(lines)

    assert "aliases expand beyond the 4 MiB limit" in load_error(
        search_path_with_file(tmp_path, text)
    )
