"""etcdctl with valid and invalid credentials: output and logs compared with the real etcdctl on one member."""

from __future__ import annotations

import re
import shlex
import socket
import ssl
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from tests.kit.certs.authority import Authority
from tests.kit.judges import judge
from tests.kit.processes.servers import Member, balsad, clean_environment, start

pytestmark = pytest.mark.real
OURS = (sys.executable, "-c", "import sys; from balsad.ctl.etcdctl import main; sys.exit(main())")
MASKS = (
    (r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3,6}(Z|[+-]\d{4})", "TIME"),
    (r"etcd-endpoints://0x[0-9a-f]+/", "etcd-endpoints://CLIENT/"),
    # Which of its ports the client used; ours names the endpoint alone.
    (r'"peer":"[^"]*",', ""),
    (r"\d+ kB", "SIZE"),
    (r"true, false, \d+, \d+, \d+", "LEADER, TERM, INDEX"),
)


def said(tool: tuple[str, ...], member: Member, *words: str) -> tuple[int, str, str]:
    command = (*tool, f"--endpoints={member.client_url}", *words)
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, env=clean_environment(), check=False)
    out, err = done.stdout, done.stderr
    for pattern, instead in MASKS:
        out, err = re.sub(pattern, instead, out), re.sub(pattern, instead, err)
    return done.returncode, out, err


@pytest.mark.long
def test_authentication_output_matches_the_real_etcdctl(tmp_path: Path) -> None:
    with start(balsad(), tmp_path / "data") as member:
        without: list[tuple[str, ...]] = [
            ("put", "a", "1", "--user=root:pw"),
            ("lease", "revoke", "1234"),
            ("move-leader", "1234"),
        ]
        outputs = {
            arguments: [said(tool, member, *arguments) for tool in (OURS, (judge("3.5", "etcdctl"),))]
            for arguments in without
        }
        for arguments in (("user", "add", "root:pw"), ("user", "add", "u:pw"), ("auth", "enable")):
            member.etcdctl(*arguments)
        for user in ("root:pw", "u:pw", "root:wrong"):
            for line in ("defrag", "defrag --cluster", "endpoint hashkv", "endpoint status", "member list", "get a"):
                command = (*line.split(), f"--user={user}")
                outputs[command] = [said(tool, member, *command) for tool in (OURS, (judge("3.5", "etcdctl"),))]
        command = ("snapshot", "save", str(tmp_path / "copy.db"), "--user=u:pw")
        saved = [said(tool, member, *command) for tool in (OURS, (judge("3.5", "etcdctl"),))]
        # The real etcdctl logs from two goroutines here, in either order.
        outputs[command] = [(status, out, sorted(errors.splitlines())) for status, out, errors in saved]

    assert {arguments: ours for arguments, (ours, _real) in outputs.items()} == {
        arguments: real for arguments, (_ours, real) in outputs.items()
    }
    assert outputs[("defrag", "--user=root:pw")][0] == (
        0,
        f"Finished defragmenting etcd member[{member.client_url}]\n",
        "",
    )
    assert "retrying of unary invoker failed" in outputs[("put", "a", "1", "--user=root:pw")][0][2]


def test_a_server_that_hangs_up_does_not_end_etcdctl_by_a_signal(tmp_path: Path) -> None:
    """Writing to the closed connection must end in an error message, not in SIGPIPE."""
    ca = Authority(tmp_path)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(*ca.issue("server"))
    tls.set_alpn_protocols(["h2"])
    with socket.create_server(("127.0.0.1", 0)) as server:

        def hang_up() -> None:
            while True:
                try:
                    accepted, _ = server.accept()
                    # Close after the handshake, before the client writes its first request.
                    tls.wrap_socket(accepted, server_side=True).close()
                except ssl.SSLError:
                    continue
                except OSError:
                    return

        threading.Thread(target=hang_up, daemon=True).start()
        endpoint = f"--endpoints=https://127.0.0.1:{server.getsockname()[1]}"
        for _ in range(5):
            command = (*OURS, endpoint, f"--cacert={ca.file}", "--command-timeout=1s", "put", "a", "1")
            done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
            assert (done.returncode, done.stderr.splitlines()[-1:]) == (1, ["Error: context deadline exceeded"])
        server.shutdown(socket.SHUT_RDWR)


def test_a_closed_output_pipe_ends_etcdctl_by_a_signal(tmp_path: Path) -> None:
    command = " ".join(shlex.quote(word) for word in (*OURS, "help"))
    done = subprocess.run(
        ["bash", "-c", f"{{ sleep 0.5; {command}; echo $? >&2; }} | true"], capture_output=True, check=True
    )
    assert done.stderr.split() == [b"141"]
