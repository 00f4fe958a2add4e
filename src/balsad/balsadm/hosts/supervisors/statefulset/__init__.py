"""Members in the pods of a StatefulSet. Its template is never changed, and no claim is deleted.

installation.py  a member's process, next start and directories
obstacles.py     why a pod must not be repaired, and who owns its settings
replicas.py      how the replicas differ from the member list
hold.py          the `Supervisor`: stops a member while its pod keeps the node and the volume
claim_marks.py   the lock of a member's data and its last repair, as annotations of the claim
bitnami.py       the files of the start script and the pre-stop hook in Bitnami's chart
credentials.py   finds a client's certificates and password, for `cluster add`
"""
