"""The host model: how a member is installed, and how it is stopped, started and changed.

Operations use two things: `inspection.inspect_installation` and `MemberHost.supervisor`.

    inspection.py        selects a member's server on its host; evidence.py confirms its data directory
    installation.py      the result; host.py has the part of it that journals store
    supervisor.py        the interface that stops, starts and reconfigures a member
    systemd.py, static_pods.py, containers.py, commands.py
                         one module for each supervisor: what it reports, and how it is controlled
    unit_start.py, rejoining.py
                         whether systemd would start a member again, and whether it would return to its cluster
    pods/                members in the pods of a StatefulSet: their platform and supervisor
    platform.py          the seam below all of this; linux.py implements it with ssh, probe.py and processes.py
    servers.py           the servers that a platform reports
    settings.py          flags, variables and the config file; unit_settings.py and pod_settings.py edit their formats
    unit.py, config_file.py
                         the syntax of command lines, environment files and etcd's YAML file
    machine.py, files.py, data_transfer.py, placement.py
                         commands, files and data directories on a host
    host_script.py       the script of `--print`; script_detection.py is for hosts that were not inspected
    installers.py        kubeadm, kubespray, k3s, RKE2 and Talos
    release.py           the release of a program or an image
"""
