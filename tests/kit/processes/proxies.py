"""A gRPC proxy under test, balsad's or etcd's, in front of a member."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TypeVar

from tests.kit.processes.fork_server import launch
from tests.kit.processes.servers import HeldPort, Program, clean_environment, fetch, programs, read_metric, run_tool
from tests.kit.real import real_etcdctl
from tests.kit.waiting import wait_until

START_S = 120.0
T = TypeVar("T")


def at_once(run: Callable[[str], T]) -> dict[str, T]:
    """Call `run` for both servers concurrently, and return the results."""
    with ThreadPoolExecutor(2) as threads:
        begun = {who: threads.submit(run, who) for who in programs()}
        return {who: each.result() for who, each in begun.items()}


class Proxy:
    """A running proxy; `flags` follow the usual ones."""

    def __init__(self, program: Program, directory: Path, endpoints: str, flags: tuple[str, ...]) -> None:
        self.program = program
        self.port = HeldPort()
        self.address = f"127.0.0.1:{self.port.number}"
        self.url = f"http://{self.address}"
        self.log_path = directory / f"proxy.{self.port.number}.log"
        with self.log_path.open("ab") as log:
            command = [
                *(*program.command, "grpc-proxy", "start", f"--listen-addr={self.address}"),
                *(f"--endpoints={endpoints}", f"--advertise-client-url={self.address}", *flags),
            ]
            self.process = launch(command, log, clean_environment(), directory)

    def logs(self) -> str:
        text = self.log_path.read_text("utf-8", "replace")
        return f"--- proxy of {self.program.name}\n" + "\n".join(text.splitlines()[-60:])

    def wait_healthy(self, seconds: float = START_S) -> None:
        wait_until(
            lambda: b'"health":"true"' in fetch(f"{self.url}/health")[1],
            lambda: f"the proxy is healthy\n{self.logs()}",
            timeout_s=seconds,
            ignoring=OSError,
            process=self.process,
        )

    def etcdctl(self, *arguments: str, check: bool = True) -> str:
        """The output of the real etcdctl."""
        return run_tool(real_etcdctl(), f"--endpoints={self.address}", *arguments, check=check, logs=self.logs)

    def metric(self, name: str) -> float:
        """One of the proxy's own metrics."""
        return read_metric(f"{self.url}/proxy/metrics", name)

    def close(self) -> None:
        self.process.kill()
        self.process.wait()


@contextlib.contextmanager
def start_proxy(
    program: Program, directory: Path, endpoints: str, *flags: str, healthy: bool = True
) -> Iterator[Proxy]:
    proxy = Proxy(program, directory, endpoints, flags)
    try:
        if healthy:
            proxy.wait_healthy()
        yield proxy
    finally:
        proxy.close()
