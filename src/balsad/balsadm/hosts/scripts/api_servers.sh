# shellcheck shell=sh disable=SC2013
# The Kubernetes API servers that run on a host.

# Prints a line for each. No other argument is transferred.
etcd_servers_of_api_servers() {
    for name in $(grep -lx kube-apiserver /proc/[0-9]*/comm 2> /dev/null); do
        tr '\0' '\n' 2> /dev/null < "${name%/*}/cmdline" |
            sed -n -e 's/^--etcd-servers=//p' -e '/^--etcd-servers$/{n;p;}' | tail -n 1
    done
}
