"""The YAML files of a cluster type: where they are found, and what of them is taken."""

import os
import pwd
import re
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

GOOD = """
clusters:
  east: {broker_list: ["a:9092", "b:9092"], zookeeper: "z1:2181,z2:2181/kafka"}
  west: {broker_list: [], zookeeper: "[::1]:2181"}
local_config: {cluster: west}
"""
EAST = "{broker_list: [kafka1:9092], zookeeper: zk1}"


def write(folder: Path, text: str) -> list[Path]:
    folder.mkdir(exist_ok=True)
    (folder / "main.yaml").write_text(text)
    return [folder]


def of_x(settings: str) -> str:
    return f"clusters: {{x: {settings}}}\nlocal_config: {{cluster: x}}"


def refusal(places: list[Path], cluster_type: str = "main", name: str | None = None) -> str:
    with pytest.raises(UsageError) as error:
        load(cluster_type, name, places)
    assert "\n" not in str(error.value)
    return str(error.value)


def test_a_cluster_is_loaded_by_its_name_or_as_the_local_one(tmp_path: Path) -> None:
    found = load("main", "east", write(tmp_path, GOOD))
    assert (found.name, found.zookeeper) == ("east", "z1:2181,z2:2181/kafka")
    assert (found.broker_list, found.path) == (("a:9092", "b:9092"), tmp_path / "main.yaml")
    assert load("main", None, [tmp_path]).name == "west"


def test_first_directory_with_the_cluster_file_wins(tmp_path: Path) -> None:
    places = [tmp_path / "none", *write(tmp_path / "a", GOOD), *write(tmp_path / "b", "nonsense")]
    assert load("main", "east", places).path == tmp_path / "a" / "main.yaml"
    asked = directories("/given", {"KAFKA_DISCOVERY_DIR": "/env", "HOME": "/h"})
    known = ["/given", "/env", "/h/.kafka_discovery", "/etc/kafka_discovery"]
    assert list(map(str, asked)) == known


def test_invalid_cluster_file_is_reported_with_its_path(tmp_path: Path) -> None:
    known = "broker_list: [k1:9092]"
    for text, wrong in {
        "a: [": "is not valid YAML",
        "": "clusters is missing or empty",
        "- 1": "must be a mapping",
        "clusters: {}": "no local_config.cluster, so select one with --cluster-name: none",
        "clusters: {y: {}}\nlocal_config: {cluster: x}": "no cluster 'x'; the file has: y",
        of_x(""): "clusters.x is missing or empty",
        of_x("k1"): "clusters.x must be a mapping, with lines such as `name: value`, not 'k1'",
        of_x("{broker_list: [[k1]]}"): "clusters.x.broker_list must be a list of 'host:port'",
        of_x("{broker_list: []}"): "needs `zookeeper` as well",
        of_x("{zookeeper: 'a b', broker_list: []}"): "clusters.x.zookeeper",
        of_x("{zookeeper: 'z:1'}"): "clusters.x.broker_list",
        of_x("{broker_list: [k1]}"): "x.broker_list must be HOST:PORT,HOST:PORT, such as kafka1:90",
        of_x("{broker_list: {a: b}}"): "clusters.x.broker_list must be a list of 'host:port'",
        of_x(f"{{{known}, rolling_restart: [pause: 5]}}"): "rolling_restart must be a mapping, wit",
        of_x(f"{{{known}, command_config: [1]}}"): "clusters.x.command_config must be",
        of_x(f"{{{known}, command-config: x}}"): "did you mean 'command_config'",
        of_x(f"{{{known}, Zookeper: x}}"): "did you mean 'zookeeper'",
        of_x("{broker-list: x}"): "did you mean 'broker_list'",
    }.items():
        said = refusal(write(tmp_path, text))
        assert said.startswith(str(tmp_path / "main.yaml")) and wrong in said


def test_duplicate_or_ignored_key_gets_a_warning(tmp_path: Path) -> None:
    merged = (
        "a: &a {zookeeper: 'x y',\n zookeeper: zk1}\nclusters: {east: {<<: *a, broker_list: []}}"
    )
    for text, said in {
        f"clusters:\n  east: {{}}\n  east: {EAST}": "east appears twice, on lines 2 and 3",
        merged: "zookeeper appears twice, on lines 1 and 2",
        f"clusters: {{east: {EAST[:-1]}, canary: 1, owner: me}}}}": "clusters.east.canary has no",
    }.items():
        found = load("main", "east", write(tmp_path, text))
        assert found.zookeeper == "zk1"
        (warning,) = found.warnings
        assert warning.startswith(f"{tmp_path}/main.yaml: {said}")


@pytest.mark.parametrize("name", ["1.10", "no", "01", "null", "2026-11-24", "1:30", "0x1F"])
def test_yaml_names_and_values_are_not_coerced(tmp_path: Path, name: str) -> None:
    text = f"clusters: {{{name}: {EAST[:-1]}, rolling_restart: {{task-args: 0600}}}}}}\n"
    found = load("main", None, write(tmp_path, f"{text}local_config: {{cluster: '{name}'}}\n"))
    assert (found.name, found.options) == (name, {"task-args": "0600"})
    assert load("main", name, [tmp_path]) == found


def test_cluster_is_found_by_a_yaml_equivalent_name(tmp_path: Path) -> None:
    for written, asked in (("1.1", "1.10"), ("1.10", "1.1"), ("true", "yes")):
        path = write(tmp_path, f"clusters: {{{written}: {EAST}}}\n")
        assert load("main", asked, path).name == written


def test_an_ipv6_address_may_have_any_zone(tmp_path: Path) -> None:
    path = write(tmp_path, "clusters: {east: {broker_list: ['[fe80::1%br-lan.2]:9092']}}\n")
    assert load("main", "east", path).broker_list == ("[fe80::1%br-lan.2]:9092",)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "cp1252"])
def test_common_encodings_and_line_endings_are_accepted(tmp_path: Path, encoding: str) -> None:
    text = f"# für München – ours\n{GOOD}".replace("\n", "\r\n")
    (tmp_path / "main.yml").write_bytes(text.encode(encoding))
    assert load("main", None, [tmp_path]).name == "west"
    assert known_types([tmp_path]) == ["main"]
    # spaces of a web page
    assert load("main", None, write(tmp_path, GOOD.replace(" ", "\u00a0"))).name == "west"


def test_yaml_aliases_and_merge_keys_are_supported(tmp_path: Path) -> None:
    text = """
common: &common {zookeeper: "z1:2181", broker_list: &list ["a:9092", "b:9092"]}
clusters:
  east: {<<: *common}
  west: &west {<<: *common, zookeeper: "z2:2181"}
  both: {<<: [*common, *west]}
local_config: {cluster: east}
"""
    places = write(tmp_path, text)
    found = [load("main", name, places) for name in (None, "west", "both")]
    assert [one.zookeeper for one in found] == ["z1:2181", "z2:2181", "z1:2181"]
    assert {one.broker_list for one in found} == {("a:9092", "b:9092")}
    assert {one.warnings for one in found} == {()}


@pytest.mark.parametrize("name", ["other", "../a/main", "", "main.yaml"])
def test_unknown_cluster_type_lists_the_available_types(tmp_path: Path, name: str) -> None:
    said = refusal(write(tmp_path / "a", GOOD), name)
    advice = "Leave out .yaml" if name == "main.yaml" else "Check --cluster-type"
    assert f"no {name}.yaml in {tmp_path}/a; available cluster types: main. {advice}" in said


def test_unset_home_falls_back_to_the_passwd_entry(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.delenv("HOME", raising=False)
    ours = Path(pwd.getpwuid(os.getuid()).pw_dir)
    assert [home({}), home({"HOME": ""}), home({"HOME": "/h"})] == [ours, ours, Path("/h")]
    assert home_hint({"HOME": "/h"}) == ""
    assert " (HOME is not set, so ~/.ssh was resolved under /" in home_hint({})


def test_inaccessible_config_path_is_an_error_and_not_skipped(
    tmp_path: Path,
) -> None:
    with pytest.raises(
        UsageError, match="~no-such-user/x: cannot determine the home directory. Set"
    ):
        directories("~no-such-user/x", {})
    # stands for a folder that may not be entered, which root may always
    assert "x.yaml: cannot be read: File name too long" in refusal([tmp_path], "x" * 300)


def test_known_types_and_names_tolerate_missing_or_invalid_files(tmp_path: Path) -> None:
    good, bad = write(tmp_path / "a", GOOD), write(tmp_path / "b", "a: [")
    places = [tmp_path / "none", *good, *bad]
    assert known_types(places) == ["main"]
    assert known_names("main", places) == ["east", "west"]
    assert known_names("main", bad) == known_names("other", places) == []


NO_ZOOKEEPER = """
/kafka|:2181|zk:|zk:port|zk:0|zk:65536|,zk1:2181|zk1:2181,,zk2:2181|zk1:2181/kafka,zk2:2181/kafka
zk1:2181;zk2:2181|zk1:2181 zk2:2181|zk1:2181//kafka|zk1:2181/ka fka|http://zk1:2181|[::1:2181
-zk:2181|z..z:1
"""


def test_zookeeper_connect_string_is_validated(tmp_path: Path) -> None:
    for wrong in (*re.split(r"[|\n]", NO_ZOOKEEPER.strip()), "", " ", "zk\n1:2181"):
        with pytest.raises(UsageError) as error:
            of_zookeeper(wrong)
        said = f"--zookeeper must be 'host:port,host:port/chroot', not {wrong!r}"
        assert str(error.value) == said
    listed = "z-1.example.:65535,[fd00::1]:2181, 10.0.0.1/chroot"
    for right in ("zk", "zk_1:1/", "zk1:2181/kafka/a", "[::1]:2181/a/b", " zk1, zk2/k/ ", listed):
        found = of_zookeeper(right)
        assert found.label == found.zookeeper == right.strip()
        assert (found.path, found.broker_list) == (None, ())
        places = write(tmp_path, of_x(f"{{zookeeper: '{right}', broker_list: []}}"))
        assert load("main", None, places).zookeeper == right.strip()


def test_invalid_bootstrap_server_is_rejected() -> None:
    listed = "k1 k1: :9092 k1:0 k1:65536 k1:9092,,k2:9092 http://k1:9092 -k:9092 ::1:9092"
    for servers in listed.split():
        with pytest.raises(UsageError, match="--bootstrap-server must be HOST:PORT,HOST:PORT,"):
            of_bootstrap(servers)


def test_first_bootstrap_server_labels_the_cluster(tmp_path: Path) -> None:
    with_names = "PLAINTEXT://k1:9092,SSL://[::1]:9093"
    others = "command_config: /c, owner: me, config: 3, broker_lists: 3"
    for servers in ("k1:9092, [::1]:9093", "k1:9092,[::1]:9093,", with_names):
        found = of_bootstrap(servers)
        assert found.bootstrap == (("k1", 9092), ("::1", 9093))
        assert (found.label, found.zookeeper) == ("k1:9092", "")
        path = write(tmp_path, of_x(f"{{broker_list: '{servers}', {others}}}"))
        loaded = load("main", None, path)
        assert loaded.bootstrap == found.bootstrap and len(loaded.broker_list) == 2
        assert (loaded.command_config, loaded.warnings) == ("/c", ())


def test_ambiguous_numeric_host_is_rejected(tmp_path: Path) -> None:
    for number in ("5", "0x7f000001", "127.1", "017700000001", "10.0.0.010"):
        wrong = f"'{number}' is not a valid host: it would be interpreted as the address "
        with pytest.raises(ArgumentTypeError, match=f"^{wrong}"):
            host(number)  # such as --jmxproxy-host
        with pytest.raises(Refused, match=f"broker 7 has no usable host: '{number}'"):
            usable_host(7, number)
        brokers, zookeeper = f"k1:9092, {number}:9092", f"zk1, {number}:2181/kafka"
        with pytest.raises(UsageError, match=f"^--bootstrap-server: {wrong}"):
            of_bootstrap(brokers)
        with pytest.raises(UsageError, match=f"^--zookeeper: {wrong}"):
            of_zookeeper(zookeeper)
        said = refusal(write(tmp_path, of_x(f"{{broker_list: '{brokers}'}}")))
        assert f"main.yaml: clusters.x.broker_list: {wrong}" in said
        said = refusal(write(tmp_path, of_x(f"{{zookeeper: '{zookeeper}', broker_list: []}}")))
        assert f"main.yaml: clusters.x.zookeeper: {wrong}" in said
    with pytest.raises(UsageError, match="'5' is not a valid host"):
        of_bootstrap("[5]:9092")
    for right in ("10.0.0.10", "127.0.0.01", "127.000.000.007", "5a", "kafka.5", "::1"):
        assert host(right) == usable_host(7, right) == right
    assert of_bootstrap("127.0.0.01:9092").bootstrap == (("127.0.0.01", 9092),)


def test_a_file_above_the_size_limit_is_refused(tmp_path: Path) -> None:
    full = GOOD.ljust(2**20, "#")
    assert load("main", None, write(tmp_path, full)).name == "west"
    expected = f"{tmp_path}/main.yaml: the file exceeds the 1 MiB limit"
    assert refusal(write(tmp_path, f"{full}#")).startswith(expected)


@pytest.mark.parametrize("form", ["[{}]", "{{<<: [{}]}}"])
def test_aliases_that_expand_beyond_the_limit_are_refused(tmp_path: Path, form: str) -> None:
    levels = [f"a{n + 1}: &a{n + 1} {form.format(', '.join([f'*a{n}'] * 10))}" for n in range(20)]
    text = "\n".join([GOOD, "a0: &a0 {key: value}", *levels])
    assert "aliases expand beyond the 4 MiB limit" in refusal(write(tmp_path, text))
