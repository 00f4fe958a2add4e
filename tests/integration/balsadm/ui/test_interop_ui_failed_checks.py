"""The pages with findings, in a real browser, while the checks fail."""

import pytest

from balsad.testing import Member
from tests.kit.balsadm import pages as kit
from tests.kit.clients.browser import CHROMIUM, Browser

pytestmark = [
    pytest.mark.long,
    pytest.mark.slow,
    pytest.mark.skipif(not CHROMIUM, reason="no Chromium: apt-get install chromium"),
]

FAIL_WHILE_FILE_EXISTS = """
import os
from balsad.balsadm.ui import data_source
examine = data_source.examine
data_source.examine = lambda context: 1 / 0 if os.path.exists({path!r}) else examine(context)
data_source.FINDINGS_REUSE_S = 1.0
"""


def test_the_last_findings_stay_until_the_checks_work_again(tmp_path, monkeypatch):
    fault = tmp_path / "fault"
    monkeypatch.setattr(kit, "START", FAIL_WHILE_FILE_EXISTS.format(path=str(fault)) + kit.START)
    with Member() as member, Browser() as browser:
        (tmp_path / "clusters.toml").write_text(f'[clusters.prod]\nendpoints = ["{member.endpoint}"]\n')
        with kit.balsadm_ui(tmp_path) as pages:
            browser.open(pages.login_url)
            browser.until("!!document.querySelector('.findings:not(.outdated) .finding')")

            fault.touch()
            browser.shows("The checks have failed")
            assert browser.texts(".outdated .finding")
            assert browser.texts(".cards")

            fault.unlink()
            browser.until("!!document.querySelector('.findings:not(.outdated) .finding')")
