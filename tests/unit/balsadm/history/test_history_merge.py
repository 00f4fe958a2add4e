"""The plan of a merge, on histories of the real MVCC store."""

from random import Random

from balsad.balsadm.history.comparing.comparison import compare
from balsad.balsadm.history.comparing.merge import plan_merge
from tests.kit.balsadm.key_histories import History


def plan(cluster, copy, **options):
    ours, theirs = cluster.keys(), copy.keys()
    return plan_merge(ours, theirs, compare(ours, theirs), **options)


def work(history, random, side, count):
    for number in range(count):
        shared, own = b"/app/%d" % random.randrange(20), b"/%d/%s" % (random.randrange(99), side)
        key, value = random.choice([shared, own, own]), b"%s%d" % (side, number)
        history.write({key: None if random.random() < 0.2 else value}).beat(random.randrange(3))
    return history.compact()


def test_an_interrupted_merge_plans_exactly_the_rest_and_never_a_key_that_the_cluster_wrote():
    for seed in range(20):
        random, shared = Random(seed), History().beat(2).create("/app/", 21)
        copy = work(shared.fork(), random, b"copy", 20)
        cluster = work(shared.fork(random.choice([0, 10**9])), random, b"cluster", random.choice([0, 3, 30]))
        values, left = copy.values(), list(plan(cluster, copy).guards)
        # Both sides may have deleted a key that the copy then created again.
        created = {key for key, kv in values.items() if kv.create_revision > shared.store.current_revision}

        assert set(left) == (copy.touched & values.keys()) - cluster.touched | created - cluster.values().keys(), seed
        while left:
            count = random.choice([1, 1, 5])
            cluster.write({key: values[key].value for key in left[:count]}).compact()
            revision = cluster.store.current_revision  # a merge writes a key twice if its revision coincides
            cluster.write({key: values[key].value for key in left[:count] if values[key].mod_revision == revision})
            del left[:count]

            assert list(plan(cluster, copy).guards) == left, seed


def test_no_kubernetes_object_is_orphaned_or_made_to_terminate():
    definition = b"/k/apiextensions.k8s.io/customresourcedefinitions/widgets.example.com"
    widget, namespace = b"/k/example.com/widgets/new/w", b"/k/namespaces/new"
    orphan, going = b"/k/secrets/dropped/s", b"/k/pods/kube-system/p"
    shared = History().write(dict.fromkeys([b"/k/namespaces/kube-system", b"/k/namespaces/dropped", going], b"old"))
    copy = shared.fork().write(dict.fromkeys([definition, widget, namespace, orphan, going, b"/plain"], b"new"))
    cluster = shared.fork().write({b"/k/namespaces/dropped": None})

    merge = plan(cluster, copy, terminating={going})

    assert merge.missing == [definition, widget, namespace, b"/plain"]
    assert (merge.conflicts, merge.deletions) == ([orphan], [going])
    assert plan(cluster, copy, prefix=b"/k/example.com/").conflicts == [widget]
