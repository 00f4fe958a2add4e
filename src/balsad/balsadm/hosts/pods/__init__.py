"""Members in the pods of a StatefulSet. Its template is never changed, and no claim is deleted.

platform.py      the `Platform` for hosts named `pod:NAMESPACE/NAME`
member_pod.py    a member's settings, files and volumes, as its pod defines them
obstacles.py     why a pod must not be repaired, and who owns its settings
replicas.py      how the replicas differ from the member list
hold.py          the `Supervisor`: stops a member while its pod keeps the node and the volume
helper.py        the pods that run shell commands on the members' volumes
bitnami.py       the files of the start script and the pre-stop hook in Bitnami's chart
credentials.py   finds a client's certificates and password, for `cluster add`
"""
