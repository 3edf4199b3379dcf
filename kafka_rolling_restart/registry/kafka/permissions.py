"""Check that our principal may see every topic, and name the ACL that it needs if it may not."""

import secrets
import shlex
from collections.abc import Collection

from kafka.protocol.admin import DescribeAclsRequest
from kafka.protocol.admin.groups import DescribeGroupsRequest
from kafka.protocol.metadata import MetadataRequest

from kafka_rolling_restart.errors import RegistryDenied
from kafka_rolling_restart.registry.kafka.session import (
    DENIED,
    INTERNAL_TOPIC,
    Session,
    error_name,
)

TOPIC_DENIED = "TOPIC_AUTHORIZATION_FAILED"
ANY, TOPIC, PREFIXED = 1, 2, 4  # as Kafka's protocol numbers them


def any_topic() -> str:
    """Return the name of a topic that does not exist: only an ACL on all topics covers it."""
    return secrets.token_hex(16)


def expect_all_topics(session: Session, has_asked: bool) -> bool:
    """Raise `RegistryDenied` if topics may be hidden from us: Kafka leaves out of the metadata what
    we may not describe, without any sign of it (seen on Kafka 4.1.1).

    With ``allow.everyone.if.no.acl.found``, only topics with ACLs can be hidden. So we ask for each
    of them by its name, unless the run ``has_asked`` before. Return False if we may not list the
    ACLs, which leaves that question to `expect_topics`.
    """
    anything = any_topic()
    prefixes = {} if has_asked else _prefixes(session, anything)
    are_acls_denied = prefixes is None
    prefixes = prefixes or {}
    names = [INTERNAL_TOPIC, *prefixes]
    if session.highest(MetadataRequest) >= 4:  # before, this may create the topic
        names.append(anything)
    denied = _denied_topics(session, names)
    if not denied:
        return not are_acls_denied
    option = topics_option([name for name in denied if not prefixes.get(name)], anything)
    if not option:
        option = "--resource-pattern-type prefixed "
        option += topics_option([prefixes[name] for name in denied], anything)
    raise _missing_describe(session, option)


def expect_topics(session: Session, names: Collection[str]) -> None:
    """Raise `RegistryDenied` if we may not describe one of these topics. They need not exist."""
    if names and (denied := _denied_topics(session, names)):
        raise _missing_describe(session, topics_option(denied, anything=""))


def _denied_topics(session: Session, names: Collection[str]) -> list[str]:
    topic = MetadataRequest.MetadataRequestTopic
    request = MetadataRequest(
        topics=[topic(name=name) for name in dict.fromkeys(names)], allow_auto_topic_creation=False
    )
    answer = session.ask(request, lowest=1)
    return [topic.name for topic in answer.topics if error_name(topic.error_code) == TOPIC_DENIED]


def _missing_describe(session: Session, topic_options: str) -> RegistryDenied:
    acl_options = f"--operation Describe {topic_options}"
    return session.denied(session.missing_permission(TOPIC_DENIED, acl_options))


def _prefixes(session: Session, anything: str) -> dict[str, str] | None:
    """Return the topics that have ACLs, or None if we may not list those. For an ACL on a prefix,
    return a made-up topic that begins with this prefix, and the prefix as its value."""
    if session.highest(DescribeAclsRequest) < 0:
        return {}
    request = DescribeAclsRequest(
        resource_type_filter=TOPIC,
        resource_name_filter=None,  # any; the library's default is an empty name
        pattern_type_filter=ANY,
        principal_filter=None,
        host_filter=None,
        operation=ANY,
        permission_type=ANY,
    )
    answer = session.ask(request)
    if error_name(answer.error_code) == DENIED:
        if _may_describe_group(session, anything):
            session.expect(answer.error_code)
        return None
    # without an authorizer, or with one that cannot list them, the answer names none
    acls = [(acl.resource_name, acl.pattern_type) for acl in answer.resources]
    prefixes = {}
    for name, pattern_type in acls:
        if name == "*":
            continue
        if pattern_type == PREFIXED:
            prefixes[f"{name}{anything}"] = name
        else:
            prefixes[name] = ""
    return prefixes


def _may_describe_group(session: Session, name: str) -> bool:
    """Return whether we may describe a made-up group. If not, Kafka probably denies whatever no ACL
    allows, so that our permission on a made-up topic comes from an ACL for all topics. But another
    user's ACL on the group ``*`` has the same effect (seen on Kafka 3.9)."""
    (group,) = session.ask(DescribeGroupsRequest(groups=[name])).groups
    return error_name(group.error_code) != "GROUP_AUTHORIZATION_FAILED"


def topics_option(denied: Collection[str], anything: str) -> str:
    """Return the options of `kafka-acls.sh` for at most 20 of the topics ``denied`` to us.

    The wildcard is used only if the made-up topic ``anything`` is denied. Otherwise, an ACL for all
    topics would lock out every client that has none.
    """
    if anything in denied:
        return "--topic '*'"
    return " ".join(f"--topic {shlex.quote(name)}" for name in sorted(denied)[:20])
