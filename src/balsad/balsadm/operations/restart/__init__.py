"""Planned changes to the members of a working cluster, one member at a time.

    engine.py             the rolling engine: gates, leadership transfer, restart, and undo for one member
    restart.py            `balsadm restart`, the simplest use of the engine
    members.py            finds each member's host and server, also while the cluster is down
    settings.py           reads and edits a member's settings where they are stored
    unit.py               the syntax of systemd units and environment files
    files.py              replaces files on a host atomically and keeps the old ones
    service.py            stops and starts a member's unit, container or static pod
    release.py            the release that a program or an image reports
    installed_program.py  refuses to restart a member whose program was replaced
    installers.py         recognizes kubeadm, kubespray, k3s, RKE2 and Talos

Plans, the journal and resuming come from `balsad.balsadm.operations.recover`.
"""
