"""`balsadm ui` when one of its endpoints has become a cluster of its own."""

import html
import re

import pytest

from balsad.balsadm.texts import Texts
from balsad.client.sync import Client
from balsad.errors import RequestError
from tests.kit.balsadm.pages import balsadm_ui
from tests.kit.hosts.recover_hosts import operated
from tests.kit.waiting import TIMEOUT_S, wait_for_success

pytestmark = pytest.mark.long


def call_at(host, request):
    with Client([host.client_url], timeout=TIMEOUT_S) as client:
        return wait_for_success(lambda: request(client.kv), (RequestError,))


def plan_rollback(pages, cookie, key, revision):
    """Returns the function that confirms the plan, and returns the resulting page."""
    page = pages.request(f"/rollback?key={key}&to={revision}", cookie=cookie).text
    plan_id = re.search(r'name="plan" value="([^"]+)"', page)[1]
    headers = {"cookie": cookie, "origin": pages.address.rstrip("/")}
    return lambda: html.unescape(pages.request("/rollback", "POST", f"plan={plan_id}&name=prod", **headers).text)


def test_a_rollback_is_refused_once_the_endpoints_lead_to_two_clusters(tmp_path, monkeypatch):
    with operated(tmp_path, "3.5", monkeypatch) as cluster:
        first, _, alone = cluster.hosts
        header = call_at(first, lambda kv: kv.put("other", "old")).header
        call_at(first, lambda kv: kv.put("a", "new"))
        call_at(first, lambda kv: kv.put("b", "new"))
        # With a recorded ID, a new client would avoid the other cluster. The UI's client is older than the split.
        endpoints = [host.client_url for host in cluster.hosts]
        directory = tmp_path / "ui"
        directory.mkdir()
        settings = f'[clusters.prod]\nendpoints = {endpoints}\nid = "{header.cluster_id:x}"\n'
        (directory / "clusters.toml").write_text(settings)

        with balsadm_ui(directory, "-C", "prod", "--allow-changes", "--command-timeout=60s") as pages:
            cookie = pages.log_in()
            confirm_a, confirm_b = (plan_rollback(pages, cookie, key, header.revision) for key in "ab")
            confirm_a()
            alone.stop()
            alone.data_dir.rename(tmp_path / "m3.bak")
            alone.write_script(f"{alone.name}={alone.peer_url}")
            alone.start()
            for host in cluster.hosts:
                call_at(host, lambda kv: kv.put("other", "new"))

            assert Texts("en")("problem.writes-to-two-clusters", endpoint=alone.client_url) in confirm_b()

        assert call_at(first, lambda kv: [kv.get(key).count for key in "ab"]) == [0, 1]
