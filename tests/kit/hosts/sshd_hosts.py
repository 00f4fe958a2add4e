"""Real OpenSSH and sudo on the hosts of an installed cluster, and a terminal on one of them.

root cannot log in. The user `ops` has a key, a password and sudo on every host, and balsadm in ~/bin.
"""

import fcntl
import os
import pty
import re
import secrets
import select
import shlex
import struct
import subprocess
import sys
import termios
from contextlib import suppress
from pathlib import Path

from tests.kit.processes.sandbox import ROOT
from tests.kit.waiting import TIMEOUT_S

SECRET = f"s{secrets.token_hex(8)}"
"""The part of the password that no quoting changes. It is new in each run, because hosts see the machine's files."""
PASSWORD = f"it's \\n ${SECRET}"
_SSHD = "HostKey /etc/ssh/key\nPermitRootLogin no\nKexAlgorithms curve25519-sha256\nPidFile /run/sshd.pid\n"
_PROMPT = re.compile(r"(?:\(yes/no.*\?|password.*:|密码：|\[y/N\]|^>) $", re.MULTILINE)
_SILENCE_S = 300


def install_sshd(hosts, directory):
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", directory / "key"], check=True)
    key, public = (directory / "key").read_text(), (directory / "key.pub").read_text()
    program = Path(sys.executable).with_name("balsadm")
    above = {*Path(sys.executable).resolve().parents, *program.parents, ROOT, *ROOT.parents}
    for host in hosts:
        host.run(f"rm -rf /root/.ssh /etc/ssh/ssh_config.d; chmod o+rx {shlex.join(map(str, above))}")
        host.run(f"useradd -m -d /var/ops ops && printf '%s\\n' {shlex.quote(f'ops:{PASSWORD}')} | chpasswd")
        host.run(
            f"mkdir -p /run/sshd ~ops/bin && ln -s {program} ~ops/bin/ && sed -i 's/nullok/nodelay/' /etc/pam.d/*-auth"
        )
        files = {"id_ed25519": key, "authorized_keys": public, "known_hosts": f"10.0.0.*,[10.0.0.*]:* {public}"}
        for name, text in files.items():
            host.write(f"/var/ops/.ssh/{name}", text)
        host.write("/etc/ssh/key", key)
        host.run("chown -R ops:ops ~ops && chmod 600 /etc/ssh/key ~ops/.ssh/*")
        allow_sudo(host, "NOPASSWD:")
        restart_sshd(host)


def allow_sudo(host, tag):
    host.write("/etc/sudoers.d/ops", f"Defaults !lecture\nops ALL=(ALL) {tag} ALL\n")


def restart_sshd(host, *settings):
    host.write("/etc/ssh/sshd_config", "\n".join([*settings, _SSHD]))
    host.run("! test -e /run/sshd.pid || kill $(cat /run/sshd.pid)")
    host.wait("! test -e /run/sshd.pid")
    host.run("/usr/sbin/sshd")
    host.wait("test -s /run/sshd.pid")


def _as_ops(host, line):
    user = ["setpriv", "--reuid=ops", "--regid=ops", "--init-groups"]
    environ = ["HOME=/var/ops", "PATH=/var/ops/bin:/usr/local/bin:/usr/bin:/bin", "TERM=xterm", "LANG=C.UTF-8"]
    print(f"ops@{host.name}$ {line}", flush=True)
    return host.command(*user, "env", "--default-signal=INT", *environ, "sh", "-c", f"cd; {line}")


def without_terminal(host, line):
    """The exit code of a shell line that `ops` runs, and both of its streams."""
    streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    done = subprocess.run(_as_ops(host, line), **streams, text=True, start_new_session=True, timeout=_SILENCE_S)
    print(done.stdout, flush=True)
    return done.returncode, done.stdout


def in_terminal(host, line, answer):
    """The exit code, the output and the prompts on a terminal of 80x24. `answer` returns the keys for a prompt."""
    controller, terminal = pty.openpty()
    fcntl.ioctl(terminal, termios.TIOCSWINSZ, struct.pack("4H", 24, 80, 0, 0))
    # `script` gives the command a terminal of the host's own.
    command = _as_ops(host, shlex.join(["script", "-qec", line, "/dev/null"]))
    process = subprocess.Popen(["setsid", "-wc", *command], stdin=terminal, stdout=terminal, stderr=terminal)
    os.close(terminal)
    shown, answered, prompts = b"", 0, []
    try:
        with suppress(OSError):  # the terminal is closed
            while select.select([controller], [], [], _SILENCE_S)[0]:
                shown += os.read(controller, 65536)
                if _PROMPT.search(last := shown[answered:].decode(errors="replace").rpartition("\n")[2]):
                    prompts.append(last.strip())
                    answered = len(shown)
                    os.write(controller, answer(last).encode())
        return process.wait(TIMEOUT_S), shown.decode(), prompts
    finally:
        os.close(controller)
        print(shown.decode(errors="replace"), flush=True)
