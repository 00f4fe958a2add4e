"""After an OOM kill, the diagnosis names the setting of the unit that limits its memory."""

import os

import pytest

from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.survey.logs.member_log import diagnose_member
from balsad.balsadm.texts import Texts

SYSTEMCTL = """#!/bin/sh
case $1 in
    cat) printf '# /lib/etcd.service\\n[Service]\\nMemoryMax=1G\\n\\n# /etc/limit.conf\\n[Service]\\n%s\\n' "{line}" ;;
    *) printf 'ActiveState=failed\\nResult=oom-kill\\nMainPID=0\\n' ;;
esac
"""


@pytest.mark.parametrize(
    ("line", "place"),
    [
        ("MemoryMax=64M", "/etc/limit.conf, line 2 (MemoryMax=64M)"),
        ("CPUQuota=50%", "/lib/etcd.service, line 2 (MemoryMax=1G)"),
        ("MemoryMax=infinity", ""),
    ],
)
def test_the_limit_that_takes_effect_is_named(line, place, tmp_path, monkeypatch):
    for name, script in {"systemctl": SYSTEMCTL.format(line=line), "journalctl": "#!/bin/sh\n"}.items():
        (tmp_path / name).write_text(script)
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")

    diagnosis = diagnose_member(MemberHost(name="m", is_certain=True), Texts("en"))

    assert (diagnosis.message_id, diagnosis.setting_places) == ("out-of-memory", place)
