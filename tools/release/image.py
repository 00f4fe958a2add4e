"""The image: the archive below /usr/local and a glibc, as an OCI archive that docker, podman and containerd load.

Laid out as etcd's own image: the commands in /usr/local/bin, no entry point, ports 2379 and 2380, no shell. It runs as
any user, with a root file system that is read-only.
"""

from __future__ import annotations

import hashlib
import io
import json
import shutil
import tarfile
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

from . import conda, packing
from .archive import COMMANDS
from .components import Package
from .source import Source

GLIBC: Final = Package("generic", "glibc", "2.39", "LGPL-2.1-or-later")
LIBRARIES: Final = (
    *("ld-linux*", "libc.so.6", "libm.so.6", "libdl.so.2", "libpthread.so.0", "librt.so.1", "libutil.so.1"),
    *("libresolv.so.2", "libnss_*.so.2"),
)
NAME: Final = "balsad"
REGISTRY: Final = "docker.io/library"
"""The default registry for image names that have none."""

ACCOUNTS: Final = {
    "etc/passwd": "root:x:0:0:root:/:/sbin/nologin\nnobody:x:65534:65534:nobody:/:/sbin/nologin\n",
    "etc/group": "root:x:0:\nnobody:x:65534:\n",
    "etc/nsswitch.conf": "passwd: files\ngroup: files\nhosts: files dns\n",
}
WORLD_WRITABLE: Final = frozenset({"tmp", "var/lib/etcd"})
"""World-writable directories."""


def build(archive: Path, dist: Path, source: Source) -> Path:
    """Write the image of an unpacked archive."""
    work = conda.cache() / "image"
    shutil.rmtree(work, ignore_errors=True)
    _make_base(work / "base")
    _make_programs(archive, work / "programs")
    layers = [
        packing.tar_bytes(work / name, epoch=source.epoch, world_writable=WORLD_WRITABLE)
        for name in ("base", "programs")
    ]
    shutil.rmtree(work)
    path = dist / f"balsad-{source.version}-image-{conda.machine().go}.tar"
    path.write_bytes(_archive(layers, source))
    return path


def _make_base(root: Path) -> None:
    libraries = conda.sysroot(conda.machine(), GLIBC.version) / "lib64"
    directory = root / ("lib64" if conda.machine().kernel == "x86_64" else "lib")
    directory.mkdir(parents=True)
    for pattern in LIBRARIES:
        for path in libraries.glob(pattern):
            shutil.copy(path, directory / path.name)
    for name, text in ACCOUNTS.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    for name in WORLD_WRITABLE:
        (root / name).mkdir(parents=True)


def _make_programs(archive: Path, root: Path) -> None:
    local = root / "usr" / "local"
    (local / "bin").mkdir(parents=True)
    for name in COMMANDS:
        shutil.copy(archive / name, local / "bin" / name)
    shutil.copytree(archive / "lib", local / "lib", symlinks=True)
    shutil.copytree(archive / "licenses", local / "share" / "balsad" / "licenses")


def _archive(layers: list[bytes], source: Source) -> bytes:
    """The files of an OCI layout, with `manifest.json` beside them for older versions of docker."""
    blobs: dict[str, bytes] = {}

    def add_blob(data: bytes, media_type: str) -> dict[str, Any]:
        digest = hashlib.sha256(data).hexdigest()
        blobs[f"blobs/sha256/{digest}"] = data
        return {"mediaType": f"application/vnd.oci.image.{media_type}", "digest": f"sha256:{digest}", "size": len(data)}

    layer_descriptors = [add_blob(packing.compress_gzip(layer), "layer.v1.tar+gzip") for layer in layers]
    config = add_blob(_json(_config(layers, source)), "config.v1+json")
    manifest = add_blob(_json({"schemaVersion": 2, "config": config, "layers": layer_descriptors}), "manifest.v1+json")
    name = f"{NAME}:{source.version}"
    manifest["annotations"] = {
        "org.opencontainers.image.ref.name": name,
        "io.containerd.image.name": f"{REGISTRY}/{name}",
    }
    paths = [f"blobs/{descriptor['digest'].replace(':', '/')}" for descriptor in (config, *layer_descriptors)]
    files = {
        "oci-layout": _json({"imageLayoutVersion": "1.0.0"}),
        "index.json": _json({"schemaVersion": 2, "manifests": [manifest]}),
        "manifest.json": _json([{"Config": paths[0], "RepoTags": [name], "Layers": paths[1:]}]),
        **blobs,
    }
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.GNU_FORMAT) as tar:
        for path, data in sorted(files.items()):
            entry = tarfile.TarInfo(path)
            entry.size, entry.mtime = len(data), source.epoch
            tar.addfile(entry, io.BytesIO(data))
    return buffer.getvalue()


def _config(layers: list[bytes], source: Source) -> dict[str, Any]:
    created = datetime.fromtimestamp(source.epoch, UTC).isoformat().replace("+00:00", "Z")
    return {
        "created": created,
        "architecture": conda.machine().go,
        "os": "linux",
        "config": {
            "Env": ["PATH=/usr/local/bin"],
            "Cmd": ["/usr/local/bin/etcd"],
            "WorkingDir": "/var/lib/etcd",
            "ExposedPorts": {"2379/tcp": {}, "2380/tcp": {}},
            "Labels": {
                "org.opencontainers.image.title": "balsad",
                "org.opencontainers.image.version": source.version,
                "org.opencontainers.image.revision": source.commit,
                "org.opencontainers.image.licenses": "Apache-2.0",
            },
        },
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}" for layer in layers]},
        "history": [{"created": created, "created_by": "make dist", "comment": name} for name in ("glibc", "balsad")],
    }


def _json(value: object) -> bytes:
    return json.dumps(value, separators=(",", ":"), sort_keys=True).encode()
