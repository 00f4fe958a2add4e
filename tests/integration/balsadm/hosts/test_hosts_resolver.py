"""A name is resolved as the member's program does: without a C library, Go asks only /etc/hosts and DNS."""

import os
import shutil

import pytest

from balsad.balsadm.hosts.network import view_network
from balsad.balsadm.hosts.transport.machine import Machine

# A host on which only mDNS knows the name. `cat` shows the memory map of the member's process.
TOOLS = {
    "getent": 'case $1 in -s) exit 2 ;; *) echo "127.0.0.7 STREAM $2" ;; esac',
    "grep": 'case $* in *nsswitch.conf) exit 0 ;; *) exec {grep} "$@" ;; esac',
    "cat": 'case $1 in */maps) echo "0-1 r-xp 0 0:0 1 {mapped}" ;; *) exec {cat} "$@" ;; esac',
}


@pytest.mark.slow
@pytest.mark.parametrize(("mapped", "addresses"), [("/usr/lib/libc.so.6", ("127.0.0.7",)), ("/usr/bin/etcd", ())])
def test_a_name_of_mdns_resolves_only_for_a_program_with_a_c_library(mapped, addresses, tmp_path, monkeypatch):
    real = {name: shutil.which(name) for name in ("grep", "cat")}
    for name, script in TOOLS.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script.format(mapped=mapped, **real)}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    machine = Machine("", "m1", as_root=False)

    view = view_network(machine, names=["m2.local"], ports=[], files=[], connect_s=1, pid=str(os.getpid()))

    assert view.resolved == {"m2.local": addresses}
    assert ("-s" in view.lookup) == (not addresses)
