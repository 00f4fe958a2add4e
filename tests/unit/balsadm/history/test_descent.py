"""The descent to the prefix or kind that is responsible for most of the bytes."""

import pytest

from balsad.balsadm.history.kubernetes.objects import kind_name
from balsad.balsadm.history.space.descent import descend


@pytest.mark.parametrize(
    ("sizes", "prefix", "kind"),
    [
        ({"a/m/d/s/1/x": 40, "a/m/d/s/2/x": 40, "a/m/d/t": 5, "a/m-2/x": 5, "b": 1}, "a/m/d/s/", ""),
        ({"/a/x/1": 50, "/a/y/1": 50}, "/a/", ""),
        (
            {"/registry/pods/ns/a": 40, "/registry/secrets/ns/a": 35, "/registry/minions/a": 25},
            "/registry/pods/",
            "pods",
        ),
        ({"session:user:1": 40, "session:user:2": 40, "session:x": 5, "/a/b": 5}, "session:user:", ""),
        ({"job_1": 40, "job_2": 40, "jobs": 5}, "job_", ""),
        ({"by-dev/a/web-1": 40, "by-dev/a/web-2": 40, "by-test/a": 5}, "by-dev/a/", ""),
        ({"/registry/minions/a": 1}, "/registry/minions/", "nodes"),
        ({"/registry/services/specs/ns/a": 1}, "/registry/services/specs/", "services"),
        ({"/registry/a.io/jobs/ns/a": 5, "/registry/a.io/runs/ns/a": 4}, "/registry/a.io/jobs/", "jobs.a.io"),
        ({"/kubernetes.io/events/ns/a": 1}, "/kubernetes.io/events/", "events"),
        ({"a/" * 100_000: 1}, "a/" * 31, ""),
    ],
)
def test_the_descent_ends_where_the_bytes_spread_out_or_at_a_kind(sizes, prefix, kind):
    tree = descend({key.encode(): size for key, size in sizes.items()})

    below = [size for key, size in sizes.items() if key.startswith(prefix)]
    assert (tree.prefix.decode(), tree.keys, tree.size) == (prefix, len(below), sum(below))
    assert kind_name(tree.kind_directory) == kind


@pytest.mark.parametrize("sizes", [{}, {b"flat": 9, b"a/b": 1}, {b"a/x": 1, b"b/x": 1}])
def test_no_prefix_is_named_if_none_stands_out(sizes):
    assert descend(sizes) is None


def test_below_a_kind_the_largest_namespace_is_named():
    sizes = {b"/registry/pods/a/x": 1, b"/registry/pods/b/x": 2}

    assert descend(sizes, b"/registry/pods/").prefix == b"/registry/pods/b/"
