"""The .deb and the .rpm: both contain the same files; their effects on a system.

They are installed on a temporary copy of this machine's system. The .rpm is also installed into an empty root with its
own rpm database, so that its dependencies are checked. Minimal packages built by the tests are tried first, then those
of `make dist`, if present.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from tests.e2e.dist import files
from tools.release import packages, shell_files, source
from tools.release.archive import COMMANDS
from tools.release.image import LIBRARIES

pytestmark = [pytest.mark.slow, pytest.mark.long]

INSTALL = {
    "deb": "dpkg --admindir=/dpkg --force-depends -i",
    "rpm": "rpm -U --nodeps --nosignature",
}
REMOVE = {"deb": "dpkg --admindir=/dpkg -r balsad", "rpm": "rpm -e --nodeps balsad"}
LIST_RPM = r"[%{FILEMODES:perms} %{FILEUSERNAME}/%{FILEGROUPNAME} %{FILENAMES}\n]"

# The files of a system, and on top of them those that are written here. Processes in it see only each other.
COPY = """\
mount -t tmpfs none "$1" && mkdir "$1/new" "$1/work" "$1/root" || exit 77
mount -t overlay overlay -o "lowerdir=/,upperdir=$1/new,workdir=$1/work" "$1/root" || exit 77
mount -t proc proc "$1/root/proc" && mount --bind /dev "$1/root/dev" || exit 77
mkdir "$1/root/packages" && mount --bind "$2" "$1/root/packages" || exit 77
exec chroot "$1/root" sh -e /packages/steps
"""
STEPS = """\
rm -rf /usr/bin/etcd /usr/bin/etcdctl /usr/bin/systemctl /etc/default/etcd* /var/lib/etcd
mkdir -p /run/systemd/system /dpkg/info /dpkg/updates
touch /dpkg/status
printf '#!/bin/sh\\necho "$*" >> /calls\\n' > /usr/bin/systemctl
chmod 755 /usr/bin/systemctl
{install} /packages/old.{kind} >&2
echo "data: $(stat -c '%U %a' /var/lib/etcd)"
mkdir /var/lib/etcd/default
echo '# mine' > /etc/default/etcd
rm /calls
{install} /packages/new.{kind} >&2
echo "upgrade: $(sort -u /calls | tr '\\n' ';')"
echo "settings: $(cat /etc/default/etcd)"
echo "version: $(/usr/bin/etcdctl version | head -1)"
rm /calls
{remove} >&2
echo "removal: $(tr '\\n' ';' < /calls)"
echo "left: $(cat /etc/default/etcd*) $(ls /var/lib/etcd) $(ls -d /usr/bin/etcd* /usr/lib/balsad 2> /dev/null)"
"""

# What the .rpm requires, without a file of its own.
SYSTEM = """\
Name: system
Version: 1
Release: 1
Summary: Stands for a system
License: none
BuildArch: noarch
Provides: /bin/sh, glibc = 2.17, shadow-utils = 4
%description
%files
"""


@pytest.fixture(scope="module")
def made(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Packages of two versions, old.* and new.*, of an archive with a few files; without rpmbuild only the .deb."""
    if shutil.which("dpkg-deb") is None:
        pytest.skip("dpkg-deb is needed")
    kinds = ("deb", "rpm") if shutil.which("rpmbuild") else ("deb",)
    directory = tmp_path_factory.mktemp("packages")
    top = directory / "archive"
    for name in (
        *COMMANDS,
        "LICENSE",
        "lib/balsad/start.pyc",
        "licenses/README.md",
        *shell_files.contents(source.read()),
    ):
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).write_text(f"#!/bin/sh\necho {name} of a test\n")
        (top / name).chmod(0o775 if name in COMMANDS else 0o664)
    shutil.copytree(files.ROOT / "packaging" / "systemd", top / "systemd")
    shutil.copytree(files.ROOT / "packaging" / "monitoring", top / "monitoring")
    described = source.read()
    for name, version in (("old", "0.0.1"), ("new", described.version)):
        (directory / name).mkdir()
        for path in packages.build(top, directory / name, replace(described, version=version), kinds):
            path.rename(directory / f"{name}{path.suffix}")
    return directory


def need_rpm() -> None:
    if shutil.which("rpmbuild") is None:
        pytest.skip("rpmbuild is needed: apt-get install rpm")


def said(*command: str | Path) -> str:
    done = subprocess.run([str(word) for word in command], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def same_files(deb: Path, rpm: Path) -> dict[str, str]:
    """Rights and owners by path; the test fails where the packages differ."""
    of_deb = {}
    for line in said("dpkg-deb", "--contents", deb).splitlines():
        rights, owner, _, _, _, path = line.split(" -> ")[0].split(maxsplit=5)
        of_deb[path.removeprefix(".").rstrip("/")] = f"{rights} {owner}"
    listed = said("rpm", "-qp", "--nosignature", "--qf", LIST_RPM, rpm).splitlines()
    of_rpm = {path: f"{rights} {owner}" for rights, owner, path in (line.split(maxsplit=2) for line in listed)}
    assert {path: of_deb.get(path) for path in of_rpm} == of_rpm
    assert {path for path, rights in of_deb.items() if not rights.startswith("d")} <= set(of_rpm)
    assert said("rpm", "-qpc", "--nosignature", rpm).split() == ["/etc/default/etcd"]
    return of_rpm


def test_both_packages_hold_the_same_files(made: Path) -> None:
    need_rpm()
    modes = same_files(made / "new.deb", made / "new.rpm")
    assert {modes[f"/usr/bin/{name}"] for name in COMMANDS} == {"-rwxr-xr-x root/root"}
    assert modes["/usr/lib/systemd/system/etcd.service"] == modes["/etc/default/etcd"] == "-rw-r--r-- root/root"


def test_the_same_files_give_the_same_packages(made: Path, tmp_path: Path) -> None:
    kinds = [path.suffix[1:] for path in made.glob("new.*")]
    os.utime(made / "archive" / "LICENSE", (1, 1))
    os.utime(made / "archive" / "lib" / "balsad" / "start.pyc", (1, 1))
    for again in packages.build(made / "archive", tmp_path, source.read(), kinds):
        assert again.read_bytes() == (made / f"new{again.suffix}").read_bytes()


def test_both_packages_of_the_release_hold_the_same_files() -> None:
    deb, rpm = files.find("balsad_*_amd64.deb"), files.find("balsad-*.x86_64.rpm")
    if shutil.which("dpkg-deb") is None or shutil.which("rpm") is None:
        pytest.skip("dpkg-deb and rpm are needed")
    assert "/usr/lib/balsad/bin/python3" in same_files(deb, rpm)


@pytest.mark.parametrize("which", ["made here", "of the release"])
@pytest.mark.parametrize("kind", ["deb", "rpm"])
def test_an_upgrade_restarts_nothing_and_removal_leaves_data(kind: str, which: str, made: Path, tmp_path: Path) -> None:
    if os.geteuid() != 0:
        pytest.skip("only root can install packages")
    if kind == "rpm":
        need_rpm()
    if subprocess.run(["unshare", "--mount", "--pid", "--fork", "true"], capture_output=True, check=False).returncode:
        pytest.skip("no copy of this system can be made: unshare is refused")
    for name in ("root", "packages"):
        (tmp_path / name).mkdir()
    newer = made / f"new.{kind}" if which == "made here" else files.find(f"balsad[-_]*[d_]64.{kind}")
    shutil.copy(newer, tmp_path / "packages" / f"new.{kind}")
    shutil.copy(made / f"old.{kind}", tmp_path / "packages")
    steps = STEPS.format(kind=kind, install=INSTALL[kind], remove=REMOVE[kind])
    (tmp_path / "packages" / "steps").write_text(steps)
    inside = ("unshare", "--mount", "--pid", "--fork", "sh", "-c", COPY, "sh", tmp_path / "root", tmp_path / "packages")

    done = subprocess.run([str(word) for word in inside], capture_output=True, text=True, check=False)

    if done.returncode == 77:
        pytest.skip(f"no copy of this system can be made: {done.stderr.strip()}")
    assert done.returncode == 0, done.stdout + done.stderr
    results = dict(line.split(": ", 1) for line in done.stdout.splitlines())
    assert results["data"] == "etcd 700"
    assert set(results["upgrade"].strip(";").split(";")) == {"daemon-reload", "-q is-active etcd.service"}
    assert results["settings"] == "# mine"
    assert results["version"].startswith("etcdctl version: 3." if which == "of the release" else "etcdctl of a test")
    assert results["removal"].startswith("-q disable --now etcd.service;")
    assert results["left"].split() == ["#", "mine", "default"]


def few_programs(root: Path) -> None:
    """Make `root` a system with what the package's scripts call, and no more."""
    paths = set()
    for name in ("sh", "getent", "useradd", "install"):
        program = shutil.which(name, path="/usr/sbin:/usr/bin:/sbin:/bin")
        if program is None:
            pytest.skip(f"{name} is not installed")
        paths |= {program, *re.findall(r"/\S+", said("ldd", program))}
    (libc,) = (Path(path) for path in paths if path.endswith("/libc.so.6"))
    paths |= {str(path) for pattern in LIBRARIES for path in libc.parent.glob(pattern)}
    for path in paths:
        copy = root / path.lstrip("/")
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(path, copy)
    (root / "bin").mkdir(exist_ok=True)
    shutil.copy(shutil.which("sh") or "", root / "bin" / "sh")
    (root / "etc").mkdir(exist_ok=True)
    (root / "etc" / "passwd").write_text("root:x:0:0:root:/:/bin/sh\n")
    (root / "etc" / "group").write_text("root:x:0:\n")


@pytest.mark.parametrize("which", ["made here", "of the release"])
def test_rpm_in_an_empty_root(which: str, made: Path, tmp_path: Path) -> None:
    if os.geteuid() != 0:
        pytest.skip("only root can install packages")
    need_rpm()
    newer = made / "new.rpm" if which == "made here" else files.find("balsad-*.x86_64.rpm")
    root = tmp_path / "root"
    few_programs(root)
    (tmp_path / "system.spec").write_text(SYSTEM)
    said("rpmbuild", "-bb", "--quiet", "--define", f"_topdir {tmp_path}", tmp_path / "system.spec")
    (system,) = tmp_path.glob("RPMS/*/*.rpm")
    rpm = ("rpm", f"--root={root}", "--dbpath=/var/lib/rpm", "--nosignature")
    refused = subprocess.run([*rpm, "-U", made / "old.rpm"], capture_output=True, text=True, check=False)
    assert "glibc >= 2.17 is needed" in refused.stderr

    said(*rpm, "-U", system)
    said(*rpm, "-U", made / "old.rpm")

    data, settings = root / "var" / "lib" / "etcd", root / "etc" / "default" / "etcd"
    (user,) = (line.split(":") for line in (root / "etc" / "passwd").read_text().splitlines() if line[:5] == "etcd:")
    assert (data.stat().st_uid, data.stat().st_mode & 0o777) == (int(user[2]), 0o700)
    (data / "default").mkdir()
    settings.write_text("# mine\n")

    said(*rpm, "-U", newer)

    assert settings.read_text() == "# mine\n"
    expected = "etcdctl version: 3." if which == "of the release" else "etcdctl of a test"
    assert said("chroot", root, "/usr/bin/etcdctl", "version").startswith(expected)
    assert said(*rpm, "-q", "balsad").startswith(f"balsad-{source.read().version}-")
    changed = subprocess.run([*rpm, "-V", "balsad"], capture_output=True, text=True, check=False).stdout
    assert changed.split() == ["S.5....T.", "c", "/etc/default/etcd"]

    said(*rpm, "-e", "balsad")

    assert (settings.with_name("etcd.rpmsave").read_text(), (data / "default").is_dir()) == ("# mine\n", True)
    assert not [*root.glob("usr/bin/etcd*"), *root.glob("usr/lib/balsad")]


@pytest.mark.parametrize("order", [("balsad", "balsadm"), ("balsadm", "balsad")], ids="-".join)
def test_the_balsadm_package_never_displaces_the_server(order: tuple[str, str], made: Path, tmp_path: Path) -> None:
    if os.geteuid() != 0:
        pytest.skip("only root can install packages")
    top = shutil.copytree(made / "archive", tmp_path / "archive", ignore=shutil.ignore_patterns("etcd*"))
    (top / "lib" / "balsad").rename(top / "lib" / "balsadm")
    (top / "balsadm").write_text("of the other package")
    (alone,) = packages.build(top, tmp_path, source.read(), ["deb"], packages.BALSADM)
    root = tmp_path / "root"
    (root / "var/lib/dpkg").mkdir(parents=True)
    dpkg = ("dpkg", f"--root={root}", f"--log={tmp_path}/log", "--force-bad-path,script-chrootless")

    for name in order:
        said(*dpkg, "--unpack", alone if name == "balsadm" else made / "new.deb")
    said(*dpkg, "--remove", "balsadm")

    assert all((root / "usr/bin" / name).read_text() == (made / "archive" / name).read_text() for name in COMMANDS)
    assert (root / "usr/lib/balsad/start.pyc").exists()
