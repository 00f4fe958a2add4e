"""The page's rollback has the checks and the result of the command."""

import html
import re

import pytest

from balsad.testing import Member
from tests.kit.balsadm.pages import balsadm_ui

pytestmark = [pytest.mark.slow, pytest.mark.long]


def test_the_page_refuses_to_fill_the_quota_and_counts_and_undoes_a_partial_result(tmp_path):
    with Member("--quota-backend-bytes=2000000") as member:
        (tmp_path / "clusters.toml").write_text(f'[clusters.prod]\nendpoints = ["{member.endpoint}"]\n')
        with balsadm_ui(tmp_path, "-C", "prod", "--allow-changes") as pages:
            headers = {"cookie": pages.log_in(), "origin": pages.address.rstrip("/")}

            def confirm(plan):
                plan_id = re.search(r'name="plan" value="([^"]+)"', plan.text)[1]
                return html.unescape(pages.ask("/rollback", "POST", f"plan={plan_id}&name=prod", **headers).text)

            for value in ("old", "new"):
                revisions = [member.put(f"/app/{name}", value) for name in "abc"]
            plan = pages.ask(f"/rollback?prefix=/app/&to={revisions[0] - 1}", **headers)
            member.put("/app/c", "client")
            result = confirm(plan)
            assert "Partially completed" in result and "earlier state of 2 keys" in result

            member.put("/app/later", "client")
            confirm(pages.ask(re.search(r'href="(/rollback[^"]+)"', result)[1], **headers))
            assert [member.get(f"/app/{name}") for name in ("a", "b", "c", "later")] == [b"new"] * 2 + [b"client"] * 2

            revisions = [member.put(f"/orders/{number}", "x" * 100_000) for number in range(12)]
            member.call(lambda client: client.kv.delete("/orders/", prefix=True))
            member.call(lambda client: client.maintenance.defragment())  # the size then includes all writes
            refusal = pages.ask(f"/rollback?prefix=/orders/&to={revisions[-1]}", **headers)
            assert (refusal.status, "quota-backend-bytes=" in refusal.text) == (400, True)

            hint = pages.ask(f"/rollback?key=/registry/namespaces/shop&to={revisions[-1]}", **headers)
            assert "k8s undo namespace shop" in hint.text
