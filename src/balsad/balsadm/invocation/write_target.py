"""The check that precedes each command which writes keys through the API."""

from __future__ import annotations

from balsad.balsadm.base.addresses import address_of
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.survey.api_facts import facts_from_probes
from balsad.balsadm.survey.inputs import Depth


def require_one_cluster(context: Context) -> None:
    """Raise Problem unless the endpoints lead to one cluster, with the recorded ID.

    Requests are spread over the endpoints, so a plan could be read from one cluster and written to another.
    """
    session = context.session
    session.check_cluster()
    addresses = {address_of(endpoint) for endpoint in session.client.endpoints}
    if len(addresses) < 2:
        return
    for rival in facts_from_probes(context, session.probe(), Depth.FAILED_HOSTS).rivals:
        if address_of(rival.endpoint) in addresses:
            raise Problem("writes-to-two-clusters", code=REFUSED, endpoint=rival.endpoint).suggest("balsadm recover")
