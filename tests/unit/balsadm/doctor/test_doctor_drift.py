"""`doctor` and `settings` report the differences between members that matter, and show no secret."""

import pytest

from balsad.balsadm.doctor.drift import find_drift
from balsad.balsadm.doctor.installed_settings import outdated_api_servers
from balsad.balsadm.hosts.api_servers import parse_api_servers
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.servers import describe_server
from balsad.balsadm.hosts.model.settings import MemberSettings, variable_name
from balsad.balsadm.survey.setting_comparison import HIDDEN, Agreement, compare_settings
from tests.kit.balsadm.surveys import survey

FILE = "/etc/default/etcd"


def member(number, running=None, stored=None):
    values = {
        "name": f"m{number}",
        "data-dir": f"/data/{number}",
        "listen-client-urls": f"https://10.0.0.{number}:2379,http://127.0.0.1:2379",
        "trusted-ca-file": "/pki/ca.pem",
        "auto-compaction-retention": "1",
        **(running or {}),
    }

    def server(settings, **fields):
        text = "".join(f"{variable_name(name)}={value}\n" for name, value in settings.items() if value)
        return describe_server(
            MemberSettings(arguments=("etcd",), environment_files=(FILE,), files={FILE: text}), **fields
        )

    next_start = server(values | (stored or {}))
    return Installation(host=MemberHost(name=f"m{number}"), running=server(values, pid="7"), next_start=next_start)


def drift(running=None, stored=None):
    return [(item.id, str(item.remedy)) for item in find_drift([member(1), member(2), member(3, running, stored)])]


@pytest.mark.parametrize(
    "values",
    [
        {},
        {"log-level": "debug"},
        {"quota-backend-bytes": "0"},
        {"election-timeout": "1000"},
        {"auto-compaction-retention": "60m"},
    ],
)
def test_names_paths_and_other_spellings_are_no_drift(values):
    assert drift(values) == []


def test_a_member_that_asks_for_no_certificate_gets_the_ca_of_the_others():
    assert drift({"trusted-ca-file": ""}) == [("member-open", "balsadm restart m3 --set trusted-ca-file=/pki/ca.pem")]


def test_a_plain_listener_on_one_member_is_reported():
    assert [id for id, _ in drift({"listen-client-urls": "http://10.0.0.3:2379"})] == ["member-open"]


def test_one_command_aligns_all_values_of_a_member():
    remedy = "balsadm restart m3 --set quota-backend-bytes=2147483648 --set election-timeout=1000"

    assert drift({"quota-backend-bytes": "33554432", "election-timeout": "5000"}) == [("setting-differs", remedy)]


def test_a_quota_is_never_advised_to_shrink():
    assert [remedy.split()[2] for _, remedy in drift({"quota-backend-bytes": "8000000000"})] == ["m1", "m2"]


def test_an_edit_is_reported_unless_only_a_first_start_reads_it():
    assert drift(stored={"snapshot-count": "5"}) == [("setting-unapplied", "balsadm restart m3")]
    assert drift(stored={"initial-cluster-state": "existing"}) == []


@pytest.mark.parametrize(
    ("hosts", "is_reported"), [((1, 7, 8), True), ((1, 2, 8), False), ((1,), False), ((7, 8), False)]
)
def test_an_api_server_is_reported_if_only_one_of_its_urls_is_a_members(hosts, is_reported):
    servers = parse_api_servers(",".join(f"https://10.0.0.{number}:2379" for number in hosts))

    assert bool(list(outdated_api_servers(survey("up", "up", "up"), "m1", servers))) is is_reported


def test_differences_come_first_with_their_places_and_without_secrets():
    secrets = {"initial-cluster-token": "hunter2", "root-password": "hunter2"}
    members = [member(1, secrets), member(2, secrets, {"auto-compaction-retention": "2"})]

    first, *rest = compared = compare_settings(members)

    assert (first.name, first.agreement) == ("auto-compaction-retention", Agreement.DIFFERENT)
    edited = first.values[1]
    assert (edited.running, edited.stored, edited.place.path, edited.place.line) == ("1", "2", FILE, 5)
    assert Agreement.DIFFERENT not in {setting.agreement for setting in rest}
    assert {value.stored for setting in compared if setting.name in secrets for value in setting.values} == {HIDDEN}
