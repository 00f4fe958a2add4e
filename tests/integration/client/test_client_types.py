"""The client's type annotations are complete under strict type checkers, and the same with and without asyncio."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

ROOT = Path(__file__).resolve().parents[3]

EVERYDAY = """
from typing import assert_type

from balsad.client import prefix_end
from balsad.client.messages import DeleteRangeRequest, DeleteRangeResponse, KeyValue, PutRequest, PutResponse
from balsad.client.messages import RangeRequest, RangeResponse, WatchResponse
from balsad.client.transaction import Keys


async def program(client: Client) -> None:
    assert_type(await client.get("a"), bytes | None)
    assert_type(await client.get_prefix(b"a"), dict[bytes, bytes])
    assert_type(await client.put("a", "1", ttl=30, timeout=1), None)
    assert_type(await client.put_if_absent("a", "1"), bool)
    assert_type(await client.replace("a", "1", "2"), bool)
    assert_type(await client.delete("a"), bool)
    assert_type(await client.delete_prefix("a"), int)

    @client.transaction
    def length(keys: Keys, name: str) -> int:
        return len(keys[name])

    assert_type(await length("a"), int)
    async for change in client.watch("a", prefix=True):
        assert_type(change.value, bytes | None)
    async for update in client.watch.follow("a"):
        assert_type(update, RangeResponse | WatchResponse)
    async for response in client.watch.watch("a"):
        assert_type(response, WatchResponse)
    async with client.lock("a", ttl=30) as lock:
        assert_type(lock.is_held, bool)
    async with client.session(ttl_s=5) as session, client.lock(session, "a") as lock:
        assert_type(await client.election(session, "a").leader(), KeyValue | None)

    assert_type(await client.kv.get("a", prefix_end(b"a"), limit=1), RangeResponse)
    assert_type(await client.kv.do(RangeRequest()), RangeResponse)
    assert_type(await client.kv.do(PutRequest()), PutResponse)
    assert_type(await client.kv.do(DeleteRangeRequest()), DeleteRangeResponse)
    assert_type((await client.lease.grant(5)).ID, int)
    async for renewal in client.lease.keep_alive(1):
        assert_type(renewal.TTL, int)
    async for part in client.maintenance.snapshot():
        assert_type(part.blob, bytes)
    await client.get(1)  # type: ignore[arg-type]  # pyright: ignore[reportArgumentType]
    await client.kv.get("a", limits=1)  # type: ignore[call-arg]  # pyright: ignore[reportCallIssue]
"""


def without_asyncio(text: str) -> str:
    return re.sub(r"\basync (def|with|for)\b", r"\1", text).replace("await ", "")


def programs() -> dict[str, str]:
    """By file name: the calls above and the examples of the client guide, for both the async and the sync client."""
    guides = "".join((ROOT / f"docs/guides/python-{name}.md").read_text() for name in ("client", "locks", "etcd3"))
    examples = re.findall(r"```python\n(.*?)```", guides, re.DOTALL)
    sources = {
        f"example_{at}": text for at, text in enumerate(examples) if "import Client\n" in text or "etcd3" in text
    }
    texts = {"everyday": EVERYDAY}
    for at, text in enumerate(examples):
        if f"example_{at}" not in sources:
            texts[f"part_{at}"] = "async def program(client: Client) -> None:\n" + textwrap.indent(text, "    ")
    for name, text in texts.items():
        sources[name] = f"from balsad.client import Client\n{text}"
        sources[f"{name}_sync"] = f"from balsad.client.sync import Client\n{without_asyncio(text)}"
    return sources


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    for name, text in programs().items():
        (tmp_path / f"{name}.py").write_text(text)
    return tmp_path


@pytest.mark.long
def test_mypy_strict(directory: Path) -> None:
    # With the project's own settings, which are strict, what `make lint` remembers of the source spares reading it.
    command = [sys.executable, "-m", "mypy", "--no-error-summary", "--warn-unused-ignores", "--no-pretty"]
    done = subprocess.run([*command, *directory.glob("*.py")], cwd=ROOT, capture_output=True, text=True)

    assert (done.stdout, done.stderr) == ("", "")


@pytest.mark.long
def test_pyright_strict(directory: Path) -> None:
    program = shutil.which("pyright")
    if program is None:
        pytest.skip("pyright is not installed: npm install -g pyright")
    settings = {"typeCheckingMode": "strict", "extraPaths": [str(ROOT / "src")], "include": ["."]}
    (directory / "pyrightconfig.json").write_text(json.dumps(settings))
    done = subprocess.run([program, "--pythonpath", sys.executable, "-p", directory], capture_output=True, text=True)

    assert done.returncode == 0, done.stdout + done.stderr
