# shellcheck shell=sh
# What a survey asks of every host.

probe_host() {
    section uid; id -u
    section sudo; echo "${SUDO_UID:+$SUDO_UID:$SUDO_GID}"
    # k3s embeds etcd, so there is no process to find, and after a disaster there may be no data directory either.
    section distribution
    if [ -d /var/lib/rancher/k3s/server ]; then echo k3s
    elif [ -d /var/lib/rancher/rke2/server ]; then echo rke2
    elif [ -d /var/lib/k0s/etcd ]; then echo k0s
    elif [ -d /system/secrets/etcd ]; then echo talos
    fi
    # RKE2 installs the server's unit on agents too. k3s appends INSTALL_K3S_NAME to the name of its own.
    for path in /etc/systemd/system/k3s*.service /etc/systemd/system/k0scontroller.service \
        /etc/systemd/system/*.wants/rke2-server.service /var/lib/rancher/k3s/server /var/lib/rancher/rke2/server; do
        if [ ! -e "$path" ] || [ ! -d /run/systemd/system ]; then continue; fi
        case $path in */k3s/server) name=k3s.service ;; */rke2/server) name=rke2-server.service ;; *) name=${path##*/} ;; esac
        section distribution-unit "$name"; systemctl show -p ExecStart -p EnvironmentFiles -- "$name"
    done
}

# FILE. k3s and RKE2 also read the YAML files in FILE.d.
probe_drop_ins() {
    for path in "$1".d/*.yaml "$1".d/*.yml; do
        if [ -f "$path" ]; then section drop-in "$path"; show "$path"; fi
    done
}
