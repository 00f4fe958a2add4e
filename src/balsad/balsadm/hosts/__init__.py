"""The members of clusters, and the hosts that run them.

members.py     a cluster's membership at one log index, and its recorded history beside the cluster file
hosts.py       a member's host: how it is reached, where its data is, how its etcd is started and stopped
servers.py     finds every etcd on a machine from its processes, static pods, containers and units
containers.py  a machine's containers, as docker and podman describe them
zombies.py     members that were removed and reappeared in the member list
machine.py     runs commands on this machine or over ssh
"""
