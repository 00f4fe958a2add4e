"""Runs scripts on the volumes of members in pods.

exec.py         the `Transport` for hosts named `pod:NAMESPACE/NAME`
helper.py       the pods in which the scripts run
scheduling.py   on which node a helper runs
held.py         the mark of a pod whose member was stopped
member_pod.py   a member's settings, files and volumes, as its pod defines them
"""
