"""The wheel of balsadm alone, which installs no `etcd`, `etcdctl` or `etcdutl`.

It has all modules, because balsadm verifies backups with the server's storage code. They are installed in a directory
of their own, so the distributions balsad and balsad-client can be removed without harming them.
"""

from __future__ import annotations

import tomllib
from pathlib import Path
from typing import Final

from . import shell_files
from .pure_wheel import write_wheel
from .source import ROOT, Source, files

DIRECTORY: Final = "balsadm_modules"
SUMMARY: Final = "Backups, health checks and repairs for etcd clusters"
_EXTRAS: Final = ("backup", "objects", "sftp")


def build(source: Source, dist: Path) -> list[Path]:
    modules = [path for path in files() if path.is_relative_to("src/balsad")]
    contents = {f"{DIRECTORY}/{path.relative_to('src')}": (ROOT / path).read_bytes() for path in modules}
    contents[f"{DIRECTORY}/balsad/built.txt"] = f"the balsadm wheel is pure Python\n{source.commit}\n".encode()
    contents[f"{DIRECTORY}.pth"] = f"{DIRECTORY}\n".encode()
    name = f"balsadm-{source.version}"
    contents |= {f"{name}.data/data/{path}": data for path, data in shell_files.contents(source).items()}
    contents[f"{name}.dist-info/entry_points.txt"] = b"[console_scripts]\nbalsadm = balsad.balsadm.cli:main\n"
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    requirements = project["dependencies"] + [
        item for extra in _EXTRAS for item in project["optional-dependencies"][extra]
    ]
    description = (ROOT / "tools" / "balsadm_package" / "README.md").read_text()
    return [write_wheel(source, dist, "balsadm", SUMMARY, description, requirements, contents)]
