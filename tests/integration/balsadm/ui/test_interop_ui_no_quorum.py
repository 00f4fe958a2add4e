"""`balsadm ui` while the cluster has no quorum."""

import html

import pytest

from balsad.balsadm.texts import Texts
from balsad.testing import Cluster
from tests.kit.balsadm.pages import balsadm_ui

pytestmark = [pytest.mark.long, pytest.mark.slow]


def test_the_keys_of_the_survivor_are_shown_with_a_warning(tmp_path):
    with Cluster(2) as cluster, balsadm_ui(tmp_path, "--endpoints", ",".join(cluster.endpoints)) as pages:
        survivor, other = cluster.members
        cookie = pages.log_in()
        survivor.call(lambda client: client.kv.put("lantern", "harbour"))
        other.stop()

        for path, expected in (("/keys", "lantern"), ("/key?key=lantern", "harbour")):
            text = html.unescape(pages.request(path, Cookie=cookie).text)
            assert expected in text
            assert Texts("en")("ui.unconfirmed") in text
