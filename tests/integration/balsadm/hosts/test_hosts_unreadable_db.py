"""A lookup in an unreadable db file fails, so that the screen can report it."""

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.survey.member_files.sampled_writes import Sample, look_up_or_fail, read_surviving_puts


@pytest.mark.parametrize("content", [b"", bytes(32768)], ids=["empty", "damaged"])
def test_the_failure_names_the_file(content, tmp_path):
    host, db = MemberHost(name="m1"), tmp_path / "db"
    db.write_bytes(content)

    with pytest.raises(Problem) as forward:
        look_up_or_fail(Sample(), host, str(db))
    with pytest.raises(Problem) as reverse:
        read_surviving_puts(5, host, str(db))

    assert forward.value.facts["path"] == reverse.value.facts["path"] == str(db)
