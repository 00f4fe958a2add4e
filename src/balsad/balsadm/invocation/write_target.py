"""The check that precedes each write of keys through the API, by a command or by the web UI."""

from __future__ import annotations

from collections.abc import Sequence

from balsad.balsadm.base.addresses import address_of
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.survey.api_facts import facts_from_probes
from balsad.balsadm.survey.inputs import Depth


def require_one_cluster(context: Context, endpoints: Sequence[str] = ()) -> None:
    """Raise Problem unless the endpoints lead to one cluster, with the recorded ID.

    Requests are spread over the endpoints, so a plan could be read from one cluster and written to another.
    `endpoints` are those of the client that will write, if it is not the session's.
    """
    session = context.session
    session.check_cluster()
    addresses = {address_of(endpoint) for endpoint in endpoints or session.client.endpoints}
    if len(addresses) < 2:
        return
    for second_cluster in facts_from_probes(context, session.probe(), Depth.FAILED_HOSTS).second_clusters:
        if address_of(second_cluster.endpoint) in addresses:
            raise Problem("writes-to-two-clusters", code=REFUSED, endpoint=second_cluster.endpoint).suggest(
                balsadm("recover")
            )
