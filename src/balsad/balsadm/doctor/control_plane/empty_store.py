"""Recognizes a control plane whose member has started an empty cluster, while no other member can be found.

Such a member looks healthy, and its API server becomes ready. But every cluster that kubeadm has made has one ConfigMap
which no API server creates by itself.
"""

from __future__ import annotations

from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.survey.readings.cluster import Facts
from balsad.balsadm.survey.table.best_source import ON_OTHER_CONTROL_PLANE

_ROOT: Final = "/registry/"
_KUBEADM_CONFIG: Final = "/registry/configmaps/kube-system/kubeadm-config"


def find_empty_store(session: ClusterSession, facts: Facts) -> list[Finding]:
    """Check a healthy cluster. Raises Problem."""
    if not facts.load_balancer or len(facts.members) != 1:
        return []

    def count(prefix: str) -> int:
        return session.call(
            session.client.kv.get(prefix, prefix=True, count_only=True, timeout=session.timeout_s)
        ).count

    has_other_prefix = count("/") > count(_ROOT)  # as with --etcd-prefix
    if has_other_prefix or count(_KUBEADM_CONFIG):
        return []
    name, fields = facts.members[0].name, {"balancer": facts.load_balancer}
    return [
        Finding(id="control-plane-empty", about=name, severity="error", remedy=ON_OTHER_CONTROL_PLANE, facts=fields)
    ]
