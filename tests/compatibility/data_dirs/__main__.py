"""Records the data dirs; see the package."""

from __future__ import annotations

import dataclasses
import json
import shlex
import sys
import tempfile
import time
from pathlib import Path

from tests.compatibility.data_dirs import FACTS, Recorded, pack
from tests.kit.judges import LINES, find, release
from tests.kit.processes.servers import Member, Program, run_tool, start

NOBODY = "http://127.0.0.1:1"


def record(name: str, program: Program, etcdctl: str, level: str, *, kill: bool, directory: Path) -> Recorded:
    """Write a little data of every kind to a member, and archive its data directory."""
    v2 = kill and level == "3.5"
    flags = ["--snapshot-count=10", "--max-snapshots=1", *(["--enable-v2"] if v2 else [])]
    with start(program, directory, *flags) as member:

        def ctl(*arguments: str) -> str:
            return run_tool(etcdctl, f"--endpoints={member.client_url}", *arguments)

        _wait_for_versions(member, level)
        if v2:
            assert member.http("PUT", "/v2/keys/old?value=1")[0] == 201
        for number in range(25):
            ctl("put", f"k{number:02}", f"value {number}")
        ctl("del", "k05")
        ctl("compaction", "12")
        lease = ctl("lease", "grant", "86400").split()[1]
        ctl("put", "leased", "1", f"--lease={lease}")
        ctl("role", "add", "reader")
        ctl("role", "grant-permission", "reader", "read", "k", "--prefix")
        ctl("user", "add", "ann:secret")
        ctl("user", "grant-role", "ann", "reader")
        learner = ctl("member", "add", "learner", f"--peer-urls={NOBODY}", "--learner").split()[1]
        ctl("member", "remove", learner)
        ctl("put", "last", "1")
        (endpoint_hash,) = json.loads(ctl("endpoint", "hashkv", "-w", "json"))
        if kill:
            member.kill()
    pack(directory, name)
    hashed = endpoint_hash["HashKV"]
    return Recorded(
        name=name,
        level=level,
        hash=hashed["hash"],
        revision=hashed["header"]["revision"],
        compact_revision=hashed["compact_revision"],
        keys=26,
        was_killed=kill,
        has_v2_keys=v2,
    )


def _wait_for_versions(member: Member, level: str) -> None:
    wanted = {level + ".0"}
    while {version for name, version in member.get("/version").items() if name != "etcdserver"} != wanted:
        time.sleep(0.1)


def main() -> None:
    facts = json.loads(FACTS.read_text()) if FACTS.exists() else []
    writers: list[tuple[str, Program, str, str]] = []
    if len(sys.argv) > 1:
        writers.append(("balsad-0.1.0", Program("balsad", tuple(shlex.split(sys.argv[1]))), "3.5", "3.5"))
    for line in LINES:
        etcd = find(line, "etcd")
        assert etcd is not None, "build the programs first: python -m tests.kit.judges"
        writers.append((f"etcd-{release(line)}", Program(f"etcd {line}", (etcd,)), line, line))
    records: dict[str, dict[str, object]] = {entry["name"]: entry for entry in facts}
    for name, program, tools, level in writers:
        etcdctl = find(tools, "etcdctl")
        assert etcdctl is not None
        for kill in (False, True):
            with tempfile.TemporaryDirectory() as directory:
                full_name = f"{name}-{'killed' if kill else 'stopped'}"
                recorded = record(full_name, program, etcdctl, level, kill=kill, directory=Path(directory, "data"))
                records[full_name] = dataclasses.asdict(recorded)
                print(recorded)
    FACTS.write_text(json.dumps([records[name] for name in sorted(records)], indent=1) + "\n")


main()
