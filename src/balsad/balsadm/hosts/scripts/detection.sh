# shellcheck shell=sh
# What a survey asks of every host.

probe_host() {
    section uid; id -u
    section sudo; echo "${SUDO_UID:+$SUDO_UID:$SUDO_GID}"
    # k3s embeds etcd, so there is no process to find, and after a disaster there may be no data directory either.
    section distribution
    for name in k3s rke2; do
        if [ -d /var/lib/rancher/$name/server ]; then echo $name; break; fi
    done
    if [ -d /system/secrets/etcd ]; then echo talos; fi
}
