"""Lists the members, even if the cluster has no quorum."""

from __future__ import annotations

from balsad.client.client import Client
from balsad.client.messages import MemberListResponse
from balsad.ctl.context import Context


async def list_members(context: Context, client: Client) -> MemberListResponse:
    """All members; without a quorum, the responding member's view.

    That is exactly when an operator who repairs a cluster needs the list, and etcdctl up to 3.4 always provided it.
    """
    from balsad.client.errors import CallTimeoutError
    from balsad.errors import Code, RequestError

    try:
        return await client.cluster.members(timeout=context.left)
    except RequestError as error:
        code = getattr(error, "status", error.code)
        stuck = isinstance(error, CallTimeoutError) or code == Code.UNAVAILABLE
        if not stuck or not client.channel.was_ready:
            raise
        context.start_timeout()
        try:
            return await client.cluster.members(linearizable=False, timeout=context.left)
        except RequestError:
            raise error from None


def cluster_endpoints(context: Context) -> list[str]:
    """The endpoints of a command: those of --endpoints, or with --cluster all members' client URLs."""
    if not context.flags.on("cluster"):
        return [endpoint.strip() for endpoint in context.flags.texts("endpoints")]
    previous_client = context.last_client
    client = context.make_client(context.connection_settings())
    context.call(client.connect())
    context.start_timeout()
    text = "failed to fetch endpoints from etcd cluster member list: %s"
    response = context.call(list_members(context, client), text=text)
    context.call(client.close())
    context.last_client = previous_client
    return [url for member in response.members for url in member.clientURLs]
