"""Hosts for the system's `ssh`: a local OpenSSH server with the test's own keys and configuration."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from balsad.balsadm.hosts.transport.attendance import ATTENDANCE
from balsad.base.ports import HeldPort
from tests.kit.balsadm.backup_places import sftp
from tests.kit.processes import sandbox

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


def _with_login_shell(scratch: Path, name: str) -> list[str]:
    """A launcher under which root has this shell, and start files that print on both streams."""
    if reason := sandbox.why_not():
        pytest.skip(reason)
    if (shell := shutil.which(name, path="/usr/bin:/bin:/usr/sbin")) is None:
        pytest.skip(f"{name} is not installed")
    home = scratch / "home"
    (home / ".config/fish").mkdir(parents=True)
    for path in (".bashrc", ".zshenv", ".tcshrc", ".config/fish/config.fish"):
        (home / path).write_text("printf 'Welcome'\nls /no-such-file\n")
    others = Path("/etc/passwd").read_text()
    (scratch / "passwd").write_text(f"root:x:0:0::{home}:{shell}\n{others}")
    return ["unshare", "-m", "sh", "-c", 'mount --bind "$0" /etc/passwd && exec "$@"', str(scratch / "passwd")]


@contextmanager
def ssh_hosts(scratch: Path, monkeypatch: pytest.MonkeyPatch, login_shell: str = "") -> Iterator[None]:
    """Put an `ssh` first on the PATH that ignores the user's configuration, keys and agent."""
    ssh = shutil.which("ssh")
    if ssh is None:
        pytest.skip("OpenSSH's client is not installed (package openssh-client)")
    with sftp(scratch, _with_login_shell(scratch, login_shell) if login_shell else ()) as (url, settings):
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
        monkeypatch.setattr(ATTENDANCE, "is_interrupted", False)
        monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
        try:
            yield
        finally:
            ATTENDANCE.close()
            unused_port.release()
