"""The requests that the differential test sends only through balsad.

Each breaks a cluster of etcd alone, and leaves a mixed cluster intact when it is sent through a balsad member.
"""

import pytest

from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.differential.generator import PASSWORD, Request
from tests.kit.differential.members import corruption_checks, members_of
from tests.kit.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long]

DELETE_ALL = {"request_delete_range": {"key": b"\0", "range_end": b"\0"}}
PUT = {"request_put": {"key": b"a", "value": b"new"}}


def send(members, method, message, user="root"):
    """Send a request through the first member; returns balsad's error, if any. etcd may crash instead of responding."""
    first, request = members.names[0], Request(method, message, user)
    if first.startswith("etcd"):
        members.begin(first, request).exception()
        return None
    outcome = members.outcome(first, request)
    return outcome if isinstance(outcome, tuple) else None


def alarm(members, action, kind):
    members.call(members.names[0], "Maintenance/Alarm", rpc.AlarmRequest(action=action, alarm=kind, memberID=1))


def keep_deleted_key(members):
    keep = {"request_put": {"key": b"a", "ignore_value": True}}
    return send(members, "KV/Txn", rpc.TxnRequest(success=[DELETE_ALL, keep]))


def sort_by_unknown_target(members):
    nested = {"request_txn": {"success": [{"request_range": {"key": b"a", "sort_target": 9}}]}}
    return send(members, "KV/Txn", rpc.TxnRequest(success=[PUT, nested]))


def compact_to_recreation(members):
    revision = members.call(members.names[0], "KV/Txn", rpc.TxnRequest(success=[DELETE_ALL, PUT])).header.revision
    error = send(members, "KV/Compact", rpc.CompactionRequest(revision=revision, physical=True))
    # Deleted rows stay readable until the next commit.
    members.begin(members.names[0], Request("Maintenance/Hash", rpc.HashRequest())).exception()
    send(members, "KV/Range", rpc.RangeRequest(key=b"a"))
    return error


def read_future_revision(members):
    return send(members, "KV/Txn", rpc.TxnRequest(success=[PUT, {"request_range": {"key": b"a", "revision": 99}}]))


def read_forbidden_key(members):
    first = members.names[0]
    members.call(first, "Auth/RoleAdd", rpc.AuthRoleAddRequest(name="app"))
    grant = rpc.AuthRoleGrantPermissionRequest(name="app", perm={"key": b"a", "permType": "WRITE"})
    members.call(first, "Auth/RoleGrantPermission", grant)
    for user in ("root", "app"):
        members.call(first, "Auth/UserAdd", rpc.AuthUserAddRequest(name=user, password=PASSWORD))
        members.call(first, "Auth/UserGrantRole", rpc.AuthUserGrantRoleRequest(user=user, role=user))
    members.call(first, "Auth/AuthEnable", rpc.AuthEnableRequest())
    members.log_in(first, ("root", "app"))
    return send(members, "KV/Txn", rpc.TxnRequest(success=[PUT, {"request_range": {"key": b"b"}}]), "app")


def put_after_restart_between_alarms(members):
    alarm(members, "ACTIVATE", "NOSPACE")
    alarm(members, "ACTIVATE", "CORRUPT")
    alarm(members, "DEACTIVATE", "NOSPACE")
    last = members.names[-1]
    members.call(last, "Maintenance/Alarm", rpc.AlarmRequest())
    members.move_leader(members.names[0])
    members.start(last, members.stop(last, killed=False))
    error = send(members, "KV/Put", rpc.PutRequest(key=b"a"))
    alarm(members, "DEACTIVATE", "CORRUPT")
    return error


def compact_to_zero(members):
    first, last = members.names
    members.move_leader(first)
    error = send(members, "KV/Compact", rpc.CompactionRequest(revision=0, physical=True))
    # From 3.6 on the false alarm needs a restart, at which a member forgets the hash of the compaction.
    members.call(last, "Maintenance/Alarm", rpc.AlarmRequest())
    members.start(last, members.stop(last, killed=False))
    members.move_leader(first)
    return error


def has_crashed(members):
    return any(member.process.poll() is not None for member in members.cluster.members.values())


def has_diverged(members):
    requests = (("KV/Range", rpc.RangeRequest(key=b"a")), ("Maintenance/HashKV", rpc.HashKVRequest()))
    return len({[members.call(name, *request) for request in requests][-1].hash for name in members.names}) > 1


def has_alarm(members):
    return bool(members.call(members.names[0], "Maintenance/Alarm", rpc.AlarmRequest()).alarms)


BUGS = [
    (keep_deleted_key, ("3.5", "3.6", "3.7"), has_crashed, "INVALID_ARGUMENT"),
    (sort_by_unknown_target, ("3.5",), has_crashed, "INVALID_ARGUMENT"),
    (compact_to_recreation, ("3.5", "3.6", "3.7"), has_crashed, "FAILED_PRECONDITION"),
    (read_future_revision, ("3.5", "3.6"), has_diverged, "OUT_OF_RANGE"),
    (read_forbidden_key, ("3.5", "3.6"), has_diverged, "PERMISSION_DENIED"),
    (put_after_restart_between_alarms, ("3.5",), has_diverged, "DATA_LOSS"),
    (compact_to_zero, ("3.5", "3.6", "3.7"), has_alarm, None),
]


@pytest.mark.soak
@pytest.mark.parametrize(("provoke", "line", "is_broken"), [(bug[0], line, bug[2]) for bug in BUGS for line in bug[1]])
def test_etcd_alone_is_broken(provoke, line, is_broken, tmp_path):
    flags = corruption_checks(line) if is_broken is has_alarm else ()
    with members_of(tmp_path, line, ("etcd", "etcd"), *flags) as members:
        members.call("etcd0", "KV/Put", rpc.PutRequest(key=b"a"))
        provoke(members)
        wait_until(lambda: is_broken(members), is_broken.__name__)


@pytest.mark.soak
@pytest.mark.parametrize("line", ["3.5", "3.6", "3.7"])
def test_the_hash_of_etcd_without_keys_changes_during_a_compaction(line, tmp_path):
    prefix = "--experimental-" if line == "3.5" else "--"
    flags = (f"{prefix}compaction-batch-limit=1", f"{prefix}compaction-sleep-interval=100ms")
    with members_of(tmp_path, line, ("etcd",), *flags) as members:
        for _ in range(50):
            members.call("etcd0", "KV/Put", rpc.PutRequest(key=b"a"))
        revision = members.call("etcd0", "KV/Txn", rpc.TxnRequest(success=[DELETE_ALL])).header.revision
        members.call("etcd0", "KV/Compact", rpc.CompactionRequest(revision=revision))
        first = members.call("etcd0", "Maintenance/HashKV", rpc.HashKVRequest())
        wait_until(lambda: members.call("etcd0", "Maintenance/HashKV", rpc.HashKVRequest()).hash != first.hash)


@pytest.mark.soak
@pytest.mark.parametrize("line", ["3.5", "3.6", "3.7"])
def test_etcd_has_two_hashes_for_the_revision_that_deleted_the_last_key(line, tmp_path):
    with members_of(tmp_path, line, ("etcd",)) as members:
        members.call("etcd0", "KV/Put", rpc.PutRequest(key=b"a"))
        members.call("etcd0", "KV/Txn", rpc.TxnRequest(success=[DELETE_ALL]))
        hashes = []
        for revision in (2, 3):
            members.call("etcd0", "KV/Compact", rpc.CompactionRequest(revision=revision, physical=True))
            hashes.append(members.call("etcd0", "Maintenance/HashKV", rpc.HashKVRequest(revision=3)))
        assert hashes[0].compact_revision == hashes[1].compact_revision and hashes[0].hash != hashes[1].hash


@pytest.mark.parametrize(("provoke", "code"), [(bug[0], bug[3]) for bug in BUGS])
def test_a_balsad_member_protects_its_etcd_peer(provoke, code, tmp_path):
    with members_of(tmp_path, "3.5", ("balsad", "etcd"), *corruption_checks("3.5")) as members:
        members.call("balsad0", "KV/Put", rpc.PutRequest(key=b"a"))
        error = provoke(members)
        assert (error and error[0]) == code
        assert not has_diverged(members) and not has_alarm(members) and not has_crashed(members)
        assert members.call("etcd1", "Maintenance/HashKV", rpc.HashKVRequest()).compact_revision == -1


def test_a_compaction_between_the_check_and_the_entry_of_a_txn_splits_no_members(tmp_path):
    with members_of(tmp_path, "3.5", ("balsad", "etcd")) as members:
        for _ in range(30):
            revision = members.call("balsad0", "KV/Put", rpc.PutRequest(key=b"a")).header.revision
            txn = rpc.TxnRequest(success=[PUT, {"request_range": {"key": b"a", "revision": revision - 1}}])
            calls = [members.begin("balsad0", Request("KV/Txn", txn)) for _ in range(10)]
            calls.append(members.begin("etcd1", Request("KV/Compact", rpc.CompactionRequest(revision=revision))))
            calls += [members.begin("balsad0", Request("KV/Txn", txn)) for _ in range(10)]
            for call in calls:
                members.finish(call)
        members.call("etcd1", "KV/Put", rpc.PutRequest(key=b"a"))
        assert not has_diverged(members)


def test_a_compaction_to_revision_0_through_etcd_raises_no_alarm_about_balsad(tmp_path):
    with members_of(tmp_path, "3.7", ("etcd", "balsad"), *corruption_checks("3.7"), "--log-level=info") as members:
        members.move_leader("balsad1")
        members.call("etcd0", "KV/Put", rpc.PutRequest(key=b"a"))
        members.call("etcd0", "KV/Compact", rpc.CompactionRequest(revision=0, physical=True))
        members.call("balsad1", "KV/Put", rpc.PutRequest(key=b"b"))
        log = members.cluster.members["etcd0"].log_path

        def checks():
            return log.read_text().count("finished peer corruption check")

        before = checks()
        members.move_leader("etcd0")
        wait_until(lambda: checks() > before + 2)
        assert not has_alarm(members)
