"""The requests of an active guard and a standby to an S3 emulator. It prints the table of the backup reference."""

import logging
import sys
import time
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

import pytest

from balsad.balsadm.config.cluster_file import toml_of
from balsad.testing import Member
from tests.kit.balsadm.backup_places import s3
from tests.kit.balsadm.guard_process import running_guard

pytestmark = [pytest.mark.slow, pytest.mark.soak]
MEASURED_S = 240
"""Two of each guard's checks."""


def counting_endpoint(stack, counts):
    """Another server for the same buckets."""
    from moto.server import DomainDispatcherApplication, ThreadedMotoServer

    class Counting(DomainDispatcherApplication):
        def __call__(self, environ, start_response):
            method = environ["REQUEST_METHOD"]
            kind = "list" if "list-type" in environ["QUERY_STRING"] else {"PUT": "write", "POST": "delete"}.get(method)
            counts[kind or ("delete" if method == "DELETE" else "read")] += 1
            return super().__call__(environ, start_response)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("moto.moto_server.threaded_moto_server.DomainDispatcherApplication", Counting)
        server = ThreadedMotoServer(ip_address="127.0.0.1", port=0, verbose=False)
        server.start()
    stack.callback(server.stop)
    return "http://{}:{}".format(*server.get_host_and_port())


@pytest.mark.timeout(900)
def test_a_standby_makes_few_listings(tmp_path):
    logging.getLogger("werkzeug").setLevel(logging.ERROR)
    counts = {"active": Counter(), "standby": Counter()}
    with s3(tmp_path) as (url, settings), Member() as member, ExitStack() as stack:
        member.put("/a", "0")
        for role, line in (("active", "Full backup"), ("standby", "On standby")):
            policy = {"target": url, **settings, "endpoint": counting_endpoint(stack, counts[role])}
            (config := tmp_path / f"{role}.toml").write_text(
                toml_of("prod", {"endpoints": [member.url], "backup": policy})
            )
            command = Path(sys.executable).with_name("balsadm"), "guard"
            guard = stack.enter_context(running_guard(tmp_path / role, command, BALSAD_CONFIG=str(config)))
            guard.wait(lambda guard=guard, line=line: line in guard.log())
        guard.wait_for_checks()
        for own in counts.values():
            own.clear()
        deadline = time.monotonic() + MEASURED_S
        while time.monotonic() < deadline:
            member.put("/a", "1")
            time.sleep(1)
        daily = {
            role: {kind: count * 86400 // MEASURED_S for kind, count in own.items()} for role, own in counts.items()
        }

    print(daily)
    assert 0 < daily["standby"]["list"] <= 5000
