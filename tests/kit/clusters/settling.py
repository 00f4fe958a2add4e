"""When a cluster has settled, and the Raft timing of test clusters.

Call `wait_until_settled`, or the method of a cluster class that calls it, after starting or disturbing members. It uses
only /health and /version, which every release serves without a login.
"""

import http.client
import json
import urllib.error
import urllib.request

from tests.kit.waiting import TIMEOUT_S, wait_until

HEARTBEAT_MS = 100
ELECTION_MS = 2000
"""A leader keeps its office if a loaded machine stalls it for up to this long."""
TIMING_FLAGS = (f"--heartbeat-interval={HEARTBEAT_MS}", f"--election-timeout={ELECTION_MS}")

_RESPONSE_S = 2.0
"""A member without a quorum responds to /health only after several seconds."""
_UNDECIDED = "not_decided"
_PROVISIONAL = "3.0.0"
"""The cluster version until the leader has reached every member."""


def wait_until_settled(urls, *, partial=False, tls=None, logs=str, processes=(), timeout_s=TIMEOUT_S):
    """Wait until the members with these client URLs have settled:

    - Each serves a linearizable read. It therefore knows the leader and has applied every earlier write. A member
      that reports an alarm counts as serving.
    - Each has applied the names and client URLs of the others.
    - They agree on the cluster version, and have set their storage version where the release has one.

    With `partial`, other members may be down, so the cluster version may be provisional. `tls` is an SSL context, and
    `logs` returns text for the error message. If one of `processes` exits, the test fails at once.
    """
    obstacle = ""

    def has_settled():
        nonlocal obstacle
        for process in processes:
            assert process.poll() is None, f"a member exited with status {process.returncode}\n{logs()}"
        obstacle = _find_obstacle(urls, partial, tls)
        return not obstacle

    wait_until(has_settled, lambda: f"the cluster has settled: {obstacle}\n{logs()}", timeout_s=timeout_s)


def is_serving(url, tls=None):
    """Whether the member's /health reports true, or only an alarm."""
    health = _get_json(f"{url}/health", tls)
    return health.get("health") == "true" or str(health.get("reason")).startswith("ALARM")


def _find_obstacle(urls, partial, tls):
    # A member serves only after it has published its name. The second round of reads follows the last publication.
    for url in [*urls, *urls[:-1]]:
        if not is_serving(url, tls):
            return f"{url} is not healthy"
    cluster_versions = set()
    for url in urls:
        versions = _get_json(f"{url}/version", tls)
        version = versions.get("etcdcluster", _UNDECIDED)
        if version == _UNDECIDED or (version == _PROVISIONAL and not partial):
            return f"{url} has the cluster version {version}"
        if versions.get("storage") == "unknown" and [int(part) for part in version.split(".")[:2]] >= [3, 6]:
            return f"{url} has no storage version"
        cluster_versions.add(version)
    return f"the cluster versions differ: {sorted(cluster_versions)}" if len(cluster_versions) > 1 else ""


def _get_json(url, tls):
    """The body of the response, also for an error status. Empty if there is no response in JSON."""
    handlers = [urllib.request.ProxyHandler({}), *([urllib.request.HTTPSHandler(context=tls)] if tls else [])]
    try:
        try:
            response = urllib.request.build_opener(*handlers).open(url, timeout=_RESPONSE_S)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            return json.loads(response.read())
    except (OSError, ValueError, http.client.HTTPException):
        return {}
