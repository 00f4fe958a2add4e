"""Where Python services run: green threads, forks, `python -m`, process pools, an event loop that already runs."""

from __future__ import annotations

import importlib.util
import os
import pickle
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import pytest

from balsad import errors
from balsad.client import errors as client_errors
from balsad.client.errors import CallTimeoutError, RpcError
from balsad.testing import Member
from tests.kit.processes.servers import real, start
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.slow

GREEN = {
    "gevent": "from gevent import monkey; monkey.patch_all()",
    "eventlet": "import eventlet; eventlet.monkey_patch()",
}


@pytest.fixture(scope="module", params=["plain", "tls-and-auth"])
def member(request: pytest.FixtureRequest) -> Iterator[Member]:
    with Member() if request.param == "plain" else Member(tls=True, users={"root": "secret"}) as member:
        yield member


def environment(member: Member) -> dict[str, str]:
    """For `Client.from_env()`."""
    return {
        **{name: value for name, value in os.environ.items() if not name.startswith("ETCDCTL_")},
        "ETCDCTL_ENDPOINTS": member.url,
        "ETCDCTL_CACERT": member.ca_file,
        "ETCDCTL_USER": "root:secret" if member.users else "",
        "ETCDCTL_COMMAND_TIMEOUT": "60s",
    }


def output_of(code: str, member: Member) -> list[str]:
    command = [sys.executable, "-W", "ignore", "-c", code]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, env=environment(member))
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


@pytest.mark.parametrize("library", GREEN)
def test_in_green_threads(member: Member, library: str) -> None:
    """Calls, a watch and a lock in many of them; and others run while one waits."""
    if importlib.util.find_spec(library) is None:
        pytest.skip(f"{library} is not installed")
    code = f"""
{GREEN[library]}
import sys, threading, time
from balsad.client.sync import Client
inside, most, ticks = [], [], []
def work(number):
    for turn in range(10):
        client.kv.put(f"green/{{number}}", str(turn))
    with client.lock(session, "green"):
        inside.append(number)
        time.sleep(0.01)
        most.append(len(inside))
        inside.pop()
def tick():
    while len(most) < 8:
        ticks.append(1)
        time.sleep(0.001)
with Client.from_env() as client, client.session(ttl_s=60) as session:
    # `watch` returns before the server has created the watch, so the first put could precede "now".
    watcher = client.watch.watch("green/0", revision=client.kv.get("green/0").header.revision + 1)
    watcher.wait_created()
    threads = [threading.Thread(target=work, args=(number,)) for number in range(8)] + [threading.Thread(target=tick)]
    for thread in threads:
        thread.start()
    print(next(watcher).events[0].kv.value)
    for thread in threads:
        thread.join()
    print(max(most), len(ticks) > 8, client.kv.get("green/", prefix=True, count_only=True).count)
"""
    assert output_of(code, member) == ["b'0'", "1 True 8"]


def test_a_fork_right_after_the_first_read(member: Member) -> None:
    """The parent's client is busy in its own thread, and the child makes one of its own."""
    code = """
import os, signal, sys, threading
from balsad.client.sync import Client
parent, ready = Client.from_env(), threading.Event()
def follow():
    for update in parent.watch.follow("a"):
        ready.set()
threading.Thread(target=follow, daemon=True).start()
ready.wait()
for _ in range(5):
    if not (child := os.fork()):
        signal.alarm(30)
        Client.from_env().kv.get("a")
        os._exit(0)
    print(os.waitpid(child, 0)[1], flush=True)
os._exit(0)
"""
    assert output_of(code, member) == ["0"] * 5


def test_the_program_ends_with_open_watches_and_threads_that_use_them(member: Member) -> None:
    code = """
import sys, threading
from balsad.client.sync import Client
client = Client.from_env()
threading.Thread(target=lambda: list(client.watch.watch("a")), daemon=True).start()
client.session(ttl_s=60).open()
print(client.kv.get("a").count in (0, 1))
"""
    assert output_of(code, member) == ["True"]


def test_ctrl_c_lets_a_service_of_python_m_clean_up(member: Member, tmp_path: Path) -> None:
    package = tmp_path / "service"
    package.mkdir()
    (package / "__init__.py").write_text("from balsad.client.sync import Client\n")
    (package / "__main__.py").write_text("""
import sys, time
from service import Client
with Client.from_env():
    try:
        print("up", flush=True)
        time.sleep(60)
    finally:
        print("cleaned up", flush=True)
""")
    command = [sys.executable, "-m", "service"]
    with subprocess.Popen(
        command, cwd=tmp_path, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True, env=environment(member)
    ) as child:
        assert child.stdout is not None
        assert child.stdout.readline() == "up\n"
        child.send_signal(signal.SIGINT)
        assert child.stdout.read() == "cleaned up\n"


def test_errors_cross_a_process_pool() -> None:
    kinds = [kind for module in (errors, client_errors) for kind in vars(module).values() if isinstance(kind, type)]
    refusals = [kind for kind in kinds if issubclass(kind, errors.RequestError) and kind is not RpcError]
    late = CallTimeoutError()
    late.reason = "no connection to a:1"
    for error in (RpcError(14, "transport is closing"), late, *(kind() for kind in refusals)):
        seen = pickle.loads(pickle.dumps(error))
        assert (type(seen), str(seen), vars(seen)) == (type(error), str(error), vars(error))


def test_one_client_serves_forked_workers(member: Member) -> None:
    """What `gunicorn --preload` and a pool that forks do with the client of a module."""
    code = """
import multiprocessing, sys
from balsad.client.sync import Client
client = Client.from_env()
def work(number):
    client.kv.put(f"pool/{number}", str(number))
    return client.kv.get(f"pool/{number}").kvs[0].value
client.kv.put("pool", "")
with multiprocessing.get_context("fork").Pool(3) as pool:
    print(pool.map(work, range(4)))
client.close()
"""
    assert output_of(code, member) == [str([b"0", b"1", b"2", b"3"])]


@pytest.mark.parametrize("library", GREEN)
@pytest.mark.parametrize("member", ["tls-and-auth"], indirect=True)
def test_green_threads_reject_a_certificate_for_another_name(member: Member, library: str) -> None:
    if importlib.util.find_spec(library) is None:
        pytest.skip(f"{library} is not installed")
    code = f"""
{GREEN[library]}
import time
from balsad.client import CallTimeoutError
from balsad.client.sync import Client
client, cause = Client.from_env(server_name="other.example", timeout=0.2), None
while cause is None:
    try:
        client.get("a")
        break
    except CallTimeoutError as error:
        cause = error.__cause__
print(type(cause).__name__)
"""
    assert output_of(code, member) == ["SSLCertVerificationError"]


@pytest.mark.real
def test_nothing_is_imported_on_the_clients_threads(member: Member, tmp_path: Path) -> None:
    """A fork during such an import hangs the child. Only real etcd sends headers that need the HPACK decoder."""
    with start(real(), tmp_path / "data") as etcd:
        url = etcd.client_url.replace("127.0.0.1", "localhost")
        code = f"""
import sys, threading
class Recorder:
    def find_spec(self, name, path=None, target=None):
        if threading.current_thread() is not threading.main_thread():
            print(name)
sys.meta_path.insert(0, Recorder())
from balsad.client.sync import Client
for client in Client.from_env(namespace="n/"), Client(["{url}"], timeout=60):
    client.put("a", "1", ttl=60)
    client.transaction(lambda keys: keys.get("a"))()
    next(client.watch("a", revision=1))
    with client.session() as session, client.lock("job"):
        client.election(session, "leader").campaign("me")
    client.maintenance.status(), client.cluster.members()
    try:
        client.lease.revoke(1)
    except Exception:
        client.close()
print("done")
"""
        assert output_of(code, member) == ["done"]


APPLICATION = """
from balsad.client.sync import Client

client = Client.from_env()
client.put("served", "by a worker")  # before the workers are forked

def web(environ, start_response):
    start_response("200 OK", [])
    return [client.get("served")]
"""


@pytest.mark.long
@pytest.mark.parametrize("options", [["--preload"], ["--worker-class=gevent"]], ids=["preload", "gevent"])
def test_in_gunicorn_workers(member: Member, tmp_path: Path, options: list[str]) -> None:
    if importlib.util.find_spec("gunicorn") is None:
        pytest.skip("gunicorn is not installed")
    (tmp_path / "application.py").write_text(APPLICATION)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        command = [sys.executable, "-m", "gunicorn", f"--bind=fd://{listener.fileno()}", *options, "application:web"]
        variables = {**environment(member), "HOME": str(tmp_path), "XDG_RUNTIME_DIR": str(tmp_path)}
        with subprocess.Popen(command, cwd=tmp_path, env=variables, pass_fds=[listener.fileno()]) as server:
            try:
                url = f"http://127.0.0.1:{listener.getsockname()[1]}/"
                with build_opener(ProxyHandler({})).open(url, timeout=120) as response:
                    assert response.read() == b"by a worker"
            finally:
                server.terminate()


@pytest.mark.long
def test_in_celery_workers(member: Member, tmp_path: Path) -> None:
    if importlib.util.find_spec("celery") is None:
        pytest.skip("celery is not installed")
    tasks = """
from celery import Celery, signals

app = Celery(broker="memory://")

@app.task
def copy():
    client.put("copied", client.get("served"))

@signals.worker_ready.connect
def enqueue(**_):
    copy.delay()
"""
    (tmp_path / "application.py").write_text(APPLICATION + tasks)
    command = [sys.executable, "-m", "celery", "-A", "application", "worker", "--pool=prefork", "--concurrency=1"]
    with subprocess.Popen(command, cwd=tmp_path, env=environment(member)) as worker:
        try:
            assert wait_until(lambda: member.get("copied"), timeout_s=120, interval_s=0.5) == b"by a worker"
        finally:
            worker.terminate()
