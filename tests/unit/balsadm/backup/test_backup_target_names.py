"""Target addresses, and objects in a store that balsadm does not expect."""

from datetime import UTC, datetime

import pytest

from balsad.balsadm.backup.targets import Item, is_versioned, open_target
from balsad.balsadm.backup.targets.s3_listing import S3Listing
from balsad.balsadm.base.problem import Problem
from tests.kit.fakes.object_store import Habits, object_store


@pytest.mark.parametrize(
    "url", ["root@host:/backup", "host:backup", "s3:/bucket", "s3//bucket", "$HOME/bk", "~no-such-user/bk", r"C:\bk"]
)
def test_a_mistyped_target_does_not_become_a_directory(url):
    with pytest.raises(Problem) as raised:
        open_target(url, {}, {})
    assert raised.value.id == "target-not-a-directory"


def test_a_tilde_is_the_home_directory(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    assert open_target("~/bk", {}, {}).url == str(tmp_path / "bk")


def test_a_missing_object_does_not_end_a_batch_of_deletes():
    names = [f"f{number}" for number in range(40)]
    habits = Habits(has_bulk_delete=False, missing_is_error=True)
    habits.objects = {f"etcd/prod/{name}": b"" for name in names[1:]}
    with object_store(habits) as (url, settings):
        open_target(url, settings, {}).delete(names)
    assert habits.objects == {}


@pytest.mark.parametrize("odd", ["/x", "a/../b", "tab\there"])
def test_a_foreign_object_with_an_odd_name_is_skipped(odd):
    with object_store(Habits(objects={f"etcd/prod/{odd}": b"", "etcd/prod/ours": b"1"})) as (url, settings):
        assert open_target(url, settings, {}).list() == [Item("ours", 1)]


def test_the_listing_is_signed_as_in_the_s3_reference():
    """The example "GET Bucket (List Objects)" of Amazon's documentation of Signature Version 4."""
    keys = {"access_key_id": "AKIAIOSFODNN7EXAMPLE", "secret_access_key": "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"}
    url = "https://examplebucket.s3.amazonaws.com/?max-keys=2&prefix=J"
    headers = S3Listing(url, "us-east-1", "", keys).signed_headers(url, datetime(2013, 5, 24, tzinfo=UTC))
    assert headers["authorization"].endswith("34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7")


@pytest.mark.parametrize("versioning", [True, False])
def test_a_versioned_bucket_is_recognized(versioning):
    with object_store(Habits(is_versioned=versioning)) as (url, settings):
        target = open_target(url, settings, {})
        target.put_new("file", b"")
        assert is_versioned(target) is versioning
