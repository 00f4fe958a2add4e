"""Hosts for the system's `ssh`: a local OpenSSH server with the test's own keys and configuration."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from balsad.base.ports import HeldPort
from tests.kit.balsadm.backup_places import sftp

HOST = "etcd-host"
SILENT_HOST = "silent-host"
"""A host whose port is reserved but closed."""
_CONFIG = """Host {host}
    HostName 127.0.0.1
    Port {port}
    User {user}
    IdentityFile {key}
    IdentitiesOnly yes
    IdentityAgent none
    UserKnownHostsFile {known}
    GlobalKnownHostsFile /dev/null
    BatchMode yes
"""


@contextmanager
def ssh_hosts(scratch: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Put an `ssh` first on the PATH that ignores the user's configuration, keys and agent."""
    ssh = shutil.which("ssh")
    if ssh is None:
        pytest.skip("OpenSSH's client is not installed (package openssh-client)")
    with sftp(scratch) as (url, settings):
        place, unused_port = urlsplit(url), HeldPort()
        texts = {"host": HOST, "user": place.username, "port": place.port}
        texts |= {"key": settings["ssh-key"], "known": settings["known-hosts"]}
        silent = {**texts, "host": SILENT_HOST, "port": unused_port.number}
        config = scratch / "ssh_config"
        config.write_text(_CONFIG.format(**texts) + _CONFIG.format(**silent))
        bin_dir = scratch / "bin"
        bin_dir.mkdir()
        (bin_dir / "ssh").write_text(f'#!/bin/sh\nexec {ssh} -F {config} "$@"\n')
        (bin_dir / "ssh").chmod(0o755)
        monkeypatch.setenv("PATH", f"{bin_dir}:{os.environ['PATH']}")
        monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
        try:
            yield
        finally:
            unused_port.release()
