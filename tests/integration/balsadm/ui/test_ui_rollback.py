"""The page's rollback has the checks and the result of the command."""

import html
import os
import re
import shutil
import time

import pytest

from balsad.balsadm.texts import Texts
from balsad.client.sync import Client
from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.forks import save_snapshot
from tests.kit.balsadm.pages import balsadm_ui

pytestmark = [pytest.mark.slow, pytest.mark.long]


def test_the_page_refuses_to_fill_the_quota_and_counts_and_undoes_a_partial_result(tmp_path):
    with Member("--quota-backend-bytes=2000000") as member:
        (tmp_path / "clusters.toml").write_text(f'[clusters.prod]\nendpoints = ["{member.endpoint}"]\n')
        with balsadm_ui(tmp_path, "-C", "prod", "--allow-changes") as pages:
            headers = {"cookie": pages.log_in(), "origin": pages.address.rstrip("/")}

            def confirm(plan):
                plan_id = re.search(r'name="plan" value="([^"]+)"', plan.text)[1]
                return html.unescape(pages.request("/rollback", "POST", f"plan={plan_id}&name=prod", **headers).text)

            for value in ("old", "new"):
                revisions = [member.put(f"/app/{name}", value) for name in "abc"]
            plan = pages.request(f"/rollback?prefix=/app/&to={revisions[0] - 1}", **headers)
            member.put("/app/c", "client")
            result = confirm(plan)
            assert "Partially completed" in result and "earlier state of 2 keys" in result

            member.put("/app/later", "client")
            confirm(pages.request(re.search(r'href="(/rollback[^"]+)">Undo<', result)[1], **headers))
            assert [member.get(f"/app/{name}") for name in ("a", "b", "c", "later")] == [b"new"] * 2 + [b"client"] * 2

            with Client([member.endpoint]) as client:
                for key, ttl_s in {"/services/short": 60, "/services/long": 600}.items():
                    revision = client.kv.put(key, "up", lease=client.lease.grant(ttl_s).ID).header.revision
                for key in ("/services/short", "/services/long"):
                    client.kv.delete(key)
            result = confirm(pages.request(f"/rollback?prefix=/services/&to={revision}", **headers))
            assert "The lease of /services/short has not expired" in result
            assert "returns with its lease: /services/long" in result

            revisions = [member.put(f"/orders/{number}", "x" * 100_000) for number in range(12)]
            member.call(lambda client: client.kv.delete("/orders/", prefix=True))
            member.call(lambda client: client.maintenance.defragment())  # the size then includes all writes
            refusal = pages.request(f"/rollback?prefix=/orders/&to={revisions[-1]}", **headers)
            assert (refusal.status, "quota-backend-bytes=" in refusal.text) == (400, True)

            hint = pages.request(f"/rollback?key=/registry/namespaces/shop&to={revisions[-1]}", **headers)
            assert "k8s undo namespace shop" in hint.text


def test_the_page_and_the_command_make_the_same_plan_or_refusal(tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    snapshot, damaged, texts = tmp_path / "snapshot.db", tmp_path / "damaged", Texts("en")
    with Member("--backend-batch-interval=1h") as member, Client([member.endpoint]) as client:
        (tmp_path / "clusters.toml").write_text(f'[clusters.prod]\nendpoints = ["{member.endpoint}"]\n')
        for key, ttl_s in {"/app/services/a": 60, "/app/services/b": 60, "/app/lock": 600}.items():
            revision = client.kv.put(key, f"value of {key}", lease=client.lease.grant(ttl_s).ID).header.revision
        shutil.copytree(member.data_dir, damaged)
        (log,) = damaged.glob("member/wal/*.wal")
        with open(log, "r+b") as file:
            file.seek(file.read(1 << 20).index(b"value of"))
            file.write(b"VALUE")
        save_snapshot(member.endpoint, snapshot)
        os.utime(snapshot, (time.time() - 3600,) * 2)
        client.kv.delete("/app/services/", prefix=True)
        client.kv.delete("/app/lock")
        missing_counts = {
            revision: 3,
            f"file:{snapshot}": 2,
            f"file:{snapshot}@{revision - 1}": 2,
            f"file:{damaged}": None,
            f"file:{damaged}@1": None,
        }

        with balsadm_ui(tmp_path, "-C", "prod", "--allow-changes") as pages:
            cookie = pages.log_in()
            for point, count in missing_counts.items():
                command = balsadm("rollback", "/app/", "--to", point, "-C", "prod", "--dry-run", "-w", "json").json
                page = pages.request(f"/rollback?prefix=/app/&to={point}", cookie=cookie).text
                shown = html.unescape(re.sub("<[^>]+>", "", page))

                assert command["result"].get("missing") == count, point
                assert ('name="plan"' in page, shown.count(texts("restore.is-missing"))) == (bool(count), count or 0)
                for finding in command["findings"]:
                    text_id = f"{'finding' if count else 'problem'}.{finding['id']}"
                    assert texts(text_id, **finding["facts"]).replace("`", "") in shown, point
