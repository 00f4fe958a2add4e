"""A config file that is newer than its process, with real files and processes."""

import os
import time

import pytest

from balsad.balsadm.hosts.config_age import newer_config_file
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.servers import describe_server
from balsad.balsadm.hosts.model.settings import MemberSettings
from tests.kit.waiting import wait_until


@pytest.fixture
def member(tmp_path):
    path = tmp_path / "my etcd.yml"
    path.write_text("name: m1\n")
    settings = MemberSettings(arguments=("etcd", "--config-file", str(path)), files={str(path): path.read_text()})
    return path, Installation(host=MemberHost(name="m1"), running=describe_server(settings, pid=str(os.getpid())))


def test_an_edit_after_the_start_is_found(member):
    path, installation = member

    wait_until(lambda: path.touch() or newer_config_file(installation) == str(path), "the edit is found")


@pytest.mark.parametrize("offset_s", [-86400, 86400])
def test_a_file_from_before_the_start_or_from_the_future_is_not_newer(member, offset_s):
    path, installation = member
    os.utime(path, (time.time() + offset_s,) * 2)

    assert newer_config_file(installation) == ""
