"""Access to a StatefulSet through the operator's `kubectl`, so that every login method works.

statefulset.py   the StatefulSet of the cluster file: its identity, pods and Secrets
api.py           requests to the API server, through one `kubectl proxy`
forwards.py      port forwards, opened and reopened on demand
companions.py    child processes and cleanups that end with this process, even if it is killed
"""
