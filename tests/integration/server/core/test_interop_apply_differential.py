"""Members of etcd and balsad in one cluster apply random requests alike, and raise no alarm by themselves.

With BALSAD_SOAK=1 each cluster gets 100,000 requests from a new seed; BALSAD_SEED repeats one.
"""

import os
import random

import pytest

from tests.kit.differential.members import corruption_checks, members_of
from tests.kit.differential.run import Run
from tests.kit.processes.variants import long, soak
from tests.kit.tiers import sized

pytestmark = pytest.mark.slow

MIXED, ALONE = "etcd-balsad-etcd", "balsad-balsad-balsad"
CLUSTERS = [*long(("3.5", MIXED), ("3.7", MIXED)), *soak(("3.6", MIXED), ("3.5", ALONE))]


@pytest.mark.timeout(3600)
@pytest.mark.parametrize(("line", "kinds"), CLUSTERS)
def test_members_apply_random_requests_alike(line, kinds, tmp_path):
    seed = int(os.environ.get("BALSAD_SEED") or (sized(1, full=random.SystemRandom().randrange(10**9))))
    print(f"BALSAD_SEED={seed}")
    flags = (*corruption_checks(line), "--snapshot-count=2000")
    with members_of(tmp_path, line, tuple(kinds.split("-")), *flags) as members:
        run = Run(members, line, seed, batch_size=sized(100, full=1000))
        try:
            run.run(sized(1000, full=100_000))
        finally:
            print(dict(run.counts.most_common()))
    assert all(run.counts[name] for name in ("KV/Put", "KV/Txn", "KV/Compact", "events", "alarms", "restarts"))
