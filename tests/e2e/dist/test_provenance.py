"""The bills of materials list what the archives and the image contain."""

import json

import pytest

from tests.e2e.dist import files
from tests.e2e.dist.containers import output

VERSIONS = """
import importlib.metadata, json, platform, sqlite3, ssl
versions = {item.name: item.version for item in importlib.metadata.distributions()}
versions.update(python=platform.python_version(), openssl=ssl.OPENSSL_VERSION.split()[1])
print(json.dumps({**versions, "libsqlite": sqlite3.sqlite_version}))
"""


def listed_versions(path):
    return {component["name"]: component["version"] for component in json.loads(path.read_text())["components"]}


@pytest.mark.parametrize("name", ["balsad", "balsadm"])
def test_the_sbom_has_the_versions_that_the_archive_runs(name, tmp_path):
    output("tar", "-xf", str(files.find(f"{name}-*-linux-amd64.tar.gz")), "--strip-components=1", "-C", str(tmp_path))

    running = json.loads(output(str(tmp_path / "lib" / name / "bin/python3"), "-I", "-c", VERSIONS))

    assert running.items() <= listed_versions(files.find(f"{name}-*-linux-amd64.cdx.json")).items()


def test_the_sbom_of_the_image_adds_the_c_library():
    image, archive = (listed_versions(files.find(f"balsad-*-{kind}-amd64.cdx.json")) for kind in ("image", "linux"))

    assert image.keys() ^ archive.keys() == {"glibc"}
