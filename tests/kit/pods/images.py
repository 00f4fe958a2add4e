"""Images that are imported into the node on first use."""

import os
import re
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from pathlib import Path

from tests.kit import judges
from tests.kit.pods.kubernetes import HERE
from tests.kit.processes.sandbox import ROOT

_DEPENDENCIES = ("google", "crc32c", "hpack", "dns", "yaml", "bcrypt", "uvloop")
_BACKUP_DEPENDENCIES = (
    "obstore",
    "pyrage",
    "zstandard",
    "tomlkit",
    "wcwidth",
    "cryptography",
    "_cffi*.so",
    "typing_extensions.py",
)


def hooked_image():
    """Real etcd behind the start script and the pre-stop hook in hook/."""

    def fill(root):
        programs = [judges.judge("3.5"), judges.judge("3.5", "etcdctl"), shutil.which("busybox")]
        for path in (*programs, *(HERE / "hook").iterdir()):
            os.chmod(shutil.copy(path, root / "usr/local/bin"), 0o755)
        (root / "bin").mkdir()
        for applet in _output("busybox", "--list").split():
            (root / "bin" / applet).symlink_to("/usr/local/bin/busybox")
        return programs

    return _image("hooked:1", "start", fill)


def balsad_image():
    """Like the released image, without a shell and with /usr/local/bin/etcd, but uncompiled and with this Python."""
    return _python_image("balsad:1", "etcd", "import runpy\nrunpy.run_module('balsad', run_name='__main__')", ())


def balsadm_image():
    """The same with /usr/local/bin/balsadm and the packages for encrypted backups in an object store."""
    script = "from balsad.balsadm.cli import main\nmain()"
    return _python_image("balsadm:1", "balsadm", script, _BACKUP_DEPENDENCIES)


def _python_image(image, command, script, extras):
    def fill(root):
        python, library = os.path.realpath(sys.executable), sysconfig.get_path("stdlib")
        unused = shutil.ignore_patterns("site-packages", "test", "config-*", "*.opt-?.pyc")
        packages = Path(shutil.copytree(library, f"{root}{library}", ignore=unused))
        for source in (ROOT / "src/balsad", *(Path(sysconfig.get_path("purelib"), name) for name in _DEPENDENCIES)):
            shutil.copytree(source, packages / source.name)
        for source in (path for pattern in extras for path in Path(sysconfig.get_path("purelib")).glob(pattern)):
            (shutil.copytree if source.is_dir() else shutil.copy)(source, packages / source.name)
        _copy(python, root)
        program = root / "usr/local/bin" / command
        program.write_text(f"#!{python}\n{script}\n")
        program.chmod(0o755)
        return [python, *packages.rglob("*.so")]

    return _image(image, command, fill)


def _image(name, command, fill):
    """`fill` writes the files, and returns those whose shared libraries are needed."""
    if f"localhost/{name}" not in _output("ctr", "--namespace=k8s.io", "images", "ls", "-q").split():
        with tempfile.TemporaryDirectory() as directory:
            root = Path(directory, "root")
            (root / "usr/local/bin").mkdir(parents=True)
            (root / "tmp").mkdir()
            (root / "tmp").chmod(0o1777)
            for library in set(re.findall(r"(/\S+) \(0x", _output("ldd", *fill(root)))):
                _copy(library, root)
            subprocess.run([HERE / "node/image", name, root, command], check=True)
    return f"localhost/{name}"


def _copy(path, root):
    os.makedirs(os.path.dirname(f"{root}{path}"), exist_ok=True)
    shutil.copy(path, f"{root}{path}")


def _output(*command):
    return subprocess.run(command, capture_output=True, text=True).stdout
