"""etcd as real installers set it up, on real systemd, Docker and kubelets.

machine.py     a host that can also run containers, lose power and fill its disk
services.py    installations that run etcd as a systemd service
containers.py  installations that run etcd in a container
catalog.py     all of them, with the operations that balsadm refuses on each
cluster.py     three members of one installation, a spare host, and the operator's machine
"""
