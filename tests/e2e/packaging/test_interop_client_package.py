"""The distribution `balsad-client` installs with one command, and is enough for the README's example."""

import re
import subprocess
import sys
from pathlib import Path

import hpack
import pytest

from tests.e2e.packaging.test_interop_balsadm_package import ROOT, pip
from tests.kit.processes.servers import real, start


@pytest.mark.long
@pytest.mark.real
def test_the_example_of_the_readme_runs_with_only_the_client(tmp_path):
    site = tmp_path / "site"
    pip(sys.executable, "install", "--no-deps", "--no-index", "--target", site, ROOT / "tools/client_package")
    (site / "hpack").symlink_to(Path(hpack.__file__).parent)
    (example,) = re.findall(r"```python\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)
    with start(real(), tmp_path / "data") as member:
        assert "http://127.0.0.1:2379" in example
        command = [sys.executable, "-S", "-c", example.replace("http://127.0.0.1:2379", member.client_url)]
        done = subprocess.run(command, cwd=site, env={}, capture_output=True, text=True)
    assert done.stdout == "b'hello'\n", done.stderr
