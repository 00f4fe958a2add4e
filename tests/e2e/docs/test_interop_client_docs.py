"""The examples of the client guides run as written, and help() lists the API."""

from __future__ import annotations

import ast
import asyncio
import inspect
import pydoc
import re
import types
from pathlib import Path

import pytest

from balsad.client import Client, sync
from balsad.testing import Member
from tests.kit.certs.authority import Authority
from tests.kit.processes.servers import balsad, start
from tests.kit.waiting import TIMEOUT_S

PAGE = Path(__file__).resolve().parents[3] / "docs" / "guides" / "python-client.md"
PAGES = (PAGE, PAGE.with_name("python-locks.md"), PAGE.with_name("python-etcd3.md"))
URL = "http://127.0.0.1:2379"
PARTS = ("kv", "watch", "lease", "auth", "cluster", "maintenance")


def examples() -> list[str]:
    return re.findall(r"```python\n(.*?)```", "".join(page.read_text() for page in PAGES), re.DOTALL)


def test_the_examples_work(capsys: pytest.CaptureFixture[str]) -> None:
    everyday, first, *others = examples()
    with_client = [
        snippet
        for snippet in others
        if "balsad.client.sync" not in snippet and "tls" not in snippet and "etcd3" not in snippet
    ]
    (moved,) = (snippet for snippet in others if "etcd3" in snippet)
    (blocking,) = (snippet for snippet in others if "balsad.client.sync" in snippet)

    async def scenario(url: str) -> None:
        async with Client([url], timeout=TIMEOUT_S) as client:
            names = {"client": client}
            for example in with_client:
                code = compile(example, str(PAGE), "exec", flags=ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
                done = types.FunctionType(code, names)()
                if inspect.iscoroutine(done):
                    await asyncio.wait_for(done, 60)

    with Member() as member:
        exec(everyday.replace(URL, member.url), {})
        assert capsys.readouterr().out == "b'hello'\nthe key was created\n{b'worker/7': b'alive'}\n"
        exec(first.replace(URL, member.url), {})
        assert capsys.readouterr().out == "b'hello'\n"
        asyncio.run(scenario(member.url))
        printed = capsys.readouterr().out
        exec(moved.replace("2379", member.url.rpartition(":")[2]), {})
        assert capsys.readouterr().out == "b'hello' True\n"
        exec(blocking.replace(URL, member.url), {})
        assert capsys.readouterr().out == "b'hello'\n"

    assert "{b'app/0': b'0'," in printed
    assert len(re.findall(r"^b'app/\d' \d+$", printed, re.MULTILINE)) == 5
    assert "written" in printed
    assert "b'b' b'1'" in printed
    assert "LeaseNotFoundError etcdserver: requested lease not found" in printed


def test_the_example_of_tls_works(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    ca = Authority(tmp_path)
    certificate, key = ca.issue("server")
    mine = ca.issue("client")
    for path, name in zip((ca.file, *mine), ("ca.crt", "client.crt", "client.key"), strict=True):
        (tmp_path / name).write_bytes(Path(path).read_bytes())
    (example,) = (snippet for snippet in examples() if "tls" in snippet)

    async def scenario(url: str) -> bytes:
        names: dict[str, object] = {}
        exec(example.replace("https://127.0.0.1:2379", url), names)
        secure = names["secure"]
        assert isinstance(secure, Client)
        async with secure:
            await secure.kv.put("k", "v", timeout=TIMEOUT_S)
            return (await secure.kv.get("k", timeout=TIMEOUT_S)).kvs[0].value

    monkeypatch.chdir(tmp_path)
    with start(balsad(), tmp_path / "first", healthy=False) as plain:
        plain.kill()
    url = plain.client_url.replace("http:", "https:")
    flags = [f"--cert-file={certificate}", f"--key-file={key}", f"--trusted-ca-file={ca.file}"]
    flags += ["--client-cert-auth", f"--listen-client-urls={url}", f"--advertise-client-urls={url}"]
    with start(balsad(), tmp_path / "data", *flags, like=plain, healthy=False):
        assert asyncio.run(scenario(url)) == b"v"


@pytest.mark.parametrize("kind", [Client, sync.Client])
def test_help_describes_every_part_of_the_api(kind: type) -> None:
    shown = pydoc.plain(pydoc.render_doc(kind))
    for name in (*PARTS, "session", "lock", "election"):
        assert f"\n |  {name}" in shown

    undocumented = [
        f"{part}.{name}"
        for part in PARTS
        for name, method in inspect.getmembers(_service_class(kind, part))
        if not name.startswith("_") and callable(method) and not inspect.getdoc(method)
    ]
    assert undocumented == []


def _service_class(kind: type, name: str) -> type:
    """The class of `client.NAME`."""
    class_name = getattr(kind, name).func.__annotations__["return"]
    module = sync if kind is sync.Client else __import__(f"balsad.client.{name}", fromlist=[class_name])
    return getattr(module, class_name)
