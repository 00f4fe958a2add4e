"""Writes a wheel of pure Python from given files. The same files give the same bytes."""

from __future__ import annotations

import base64
import hashlib
import io
import time
import zipfile
from pathlib import Path
from typing import Final

from .source import ROOT, Source

TAG: Final = "py3-none-any"


def write_wheel(
    source: Source,
    dist: Path,
    name: str,
    summary: str,
    description: str,
    requirements: list[str],
    files: dict[str, bytes],
) -> Path:
    stem = f"{name.replace('-', '_')}-{source.version}"
    metadata = [
        "Metadata-Version: 2.4",
        f"Name: {name}",
        f"Version: {source.version}",
        f"Summary: {summary}",
        "License-Expression: Apache-2.0",
        "License-File: LICENSE",
        "Requires-Python: >=3.11",
        *(f"Requires-Dist: {requirement}" for requirement in requirements),
        "Description-Content-Type: text/markdown",
        "",
        description,
    ]
    contents, info = dict(files), f"{stem}.dist-info"
    contents[f"{info}/METADATA"] = "\n".join(metadata).encode()
    contents[f"{info}/WHEEL"] = f"Wheel-Version: 1.0\nGenerator: balsad\nRoot-Is-Purelib: true\nTag: {TAG}\n".encode()
    contents[f"{info}/licenses/LICENSE"] = (ROOT / "LICENSE").read_bytes()
    contents[f"{info}/RECORD"] = record(contents, f"{info}/RECORD").encode()
    wheel = dist / f"{stem}-{TAG}.whl"
    wheel.write_bytes(zipped(contents, source.epoch))
    return wheel


def record(contents: dict[str, bytes], own_name: str) -> str:
    lines = []
    for name, data in contents.items():
        digest = base64.urlsafe_b64encode(hashlib.sha256(data).digest()).rstrip(b"=").decode()
        lines.append(f"{name},sha256={digest},{len(data)}\n")
    return "".join([*lines, f"{own_name},,\n"])


def zipped(contents: dict[str, bytes], epoch: int) -> bytes:
    buffer = io.BytesIO()
    timestamp = time.gmtime(epoch)
    with zipfile.ZipFile(buffer, "w", zipfile.ZIP_DEFLATED) as file:
        for name, data in contents.items():
            entry = zipfile.ZipInfo(name, timestamp[:6])
            entry.compress_type, entry.external_attr = zipfile.ZIP_DEFLATED, 0o644 << 16
            file.writestr(entry, data)
    return buffer.getvalue()
