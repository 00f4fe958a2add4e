"""The client in the servers that run Python services: gunicorn, uvicorn, Celery (`make soak ARGS=clients`).

They are installed into a virtualenv of their own.
"""

from __future__ import annotations

import subprocess
import sys
import sysconfig
import time
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from balsad.testing import Member
from tests.kit.processes.servers import HeldPort, clean_environment
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.soak

SERVICES = Path(__file__).resolve().parents[2] / "kit" / "programs" / "services"
CALLS = 40
COMMANDS = {
    "gunicorn": "gunicorn -w 3 wsgi_service:app",
    "gunicorn, preload": "gunicorn -w 3 --preload wsgi_service:app",
    "gunicorn, threads": "gunicorn -w 2 --threads 4 --preload wsgi_service:app",
    "gunicorn, gevent": "gunicorn -w 2 -k gevent wsgi_service:app",
    "gunicorn, gevent, preload": "gunicorn -w 2 -k gevent --preload wsgi_service:app",
    "uvicorn": "uvicorn --workers 2 asgi_service:app",
}


@pytest.fixture(scope="module")
def programs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    venv = tmp_path_factory.mktemp("services") / "venv"
    subprocess.run([sys.executable, "-m", "venv", venv], check=True)
    packages = ("gunicorn", "gevent", "uvicorn", "celery")
    subprocess.run([venv / "bin/pip", "install", "-q", "--disable-pip-version-check", *packages], check=True)
    (site,) = venv.glob("lib/python*/site-packages")
    paths = (sysconfig.get_path("purelib"), str(SERVICES.parents[3] / "src"))
    (site / "balsad_under_test.pth").write_text("\n".join(paths) + "\n")
    return venv / "bin"


@pytest.fixture
def member() -> Iterator[Member]:
    with Member() as member:
        yield member


def environment(member: Member, directory: Path) -> dict[str, str]:
    return {**clean_environment(), "ENDPOINT": member.endpoint, "QUEUE": str(directory), "PYTHONWARNINGS": "ignore"}


def call(url: str) -> int:
    with urllib.request.urlopen(url, timeout=60) as response:
        return int(response.read())


def workers(member: Member) -> int:
    return member.call(lambda client: client.kv.get("worker/", prefix=True, count_only=True)).count


@pytest.mark.parametrize("name", COMMANDS)
def test_workers_of_a_web_server_share_locks(name: str, programs: Path, member: Member, tmp_path: Path) -> None:
    port = HeldPort()
    program, *options = COMMANDS[name].split()
    where = ["--port", str(port.number)] if program == "uvicorn" else ["-b", f"127.0.0.1:{port.number}"]
    with (tmp_path / "log").open("w") as log:
        server = subprocess.Popen(
            [programs / program, *where, *options],
            cwd=SERVICES,
            env=environment(member, tmp_path),
            stdout=log,
            stderr=log,
        )
    try:
        url = f"http://127.0.0.1:{port.number}/"
        while True:
            assert server.poll() is None, (tmp_path / "log").read_text()
            try:
                first = call(url)
                break
            except OSError:
                time.sleep(0.1)
        calls: list[int] = []

        def have_several_workers_served() -> bool:
            """One asynchronous worker can accept a whole round."""
            with ThreadPoolExecutor(8) as threads:
                calls.extend(threads.map(lambda _: call(url), range(CALLS)))
            return workers(member) > 1

        wait_until(have_several_workers_served, (tmp_path / "log").read_text)
        assert sorted(calls) == list(range(first + 1, first + 1 + len(calls))), (tmp_path / "log").read_text()
        server.terminate()
        server.wait(60)
    finally:
        server.kill()
        server.wait()
        port.release()


def test_tasks_of_celerys_forked_pool(programs: Path, member: Member, tmp_path: Path) -> None:
    settings = environment(member, tmp_path)
    command = [programs / "celery", "-A", "celery_service", "worker", "-P", "prefork", "-c", "3"]
    with (tmp_path / "log").open("w") as log:
        pool = subprocess.Popen(command, cwd=SERVICES, env=settings, stdout=log, stderr=log)
    try:
        ask = [programs / "python", "celery_service.py"]
        done = subprocess.run(ask, cwd=SERVICES, env=settings, capture_output=True, text=True, timeout=120)
        assert done.stdout.strip() == str(list(range(1, 21))), done.stderr + (tmp_path / "log").read_text()
        assert workers(member) > 1
        pool.terminate()
        pool.wait(60)
    finally:
        pool.kill()
        pool.wait()
