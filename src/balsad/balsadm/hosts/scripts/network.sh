# shellcheck shell=sh
# The addresses of a host.

# On Red Hat's systems, `ip` is not in the PATH of every user.
PATH=$PATH:/usr/sbin:/sbin

list_interfaces() { ip -o address 2> /dev/null || :; }

assigned_addresses() {
    list_interfaces | sed 's|.* inet6* \([^ /]*\).*|\1|'
    hostname -I 2> /dev/null || :
}

resolve_name() { getent ahosts "$1" | cut -d ' ' -f 1; }

route_sources() {
    for peer; do
        address=$(resolve_name "$peer" | head -n 1)
        ip route get "${address:-$peer}" 2> /dev/null | sed -n 's/.* src \([^ ]*\).*/\1/p'
    done
}

# [PID]. This and the following functions print sections of a probe.
probe_network() {
    section network; cat /proc/sys/kernel/random/boot_id; readlink /proc/self/ns/net
    section process-network; [ -z "${1:-}" ] || readlink "/proc/$1/ns/net"
    section addresses; assigned_addresses
    section binds-any; cat /proc/sys/net/ipv4/ip_nonlocal_bind
    section listeners; grep -h ' 0A ' /proc/net/tcp /proc/net/tcp6
    section time; date +%s
}

# NAME. Like the next one, it runs in the background, so it prints its line at once.
print_resolved() {
    command -v getent > /dev/null && command -v timeout > /dev/null || return 0
    found=$(timeout 6 getent ahosts "$1")
    case $? in
        0 | 2 | 124) echo "resolved $1 $(echo "$found" | cut -d ' ' -f 1 | tr '\n' ' ')" ;;
    esac
}

# HOST PORT SECONDS. Needs connect.sh.
print_connection() {
    command -v bash > /dev/null || command -v nc > /dev/null || command -v busybox > /dev/null || return 0
    if connect "$@" > /dev/null < /dev/null; then echo "open $1 $2"; else echo "closed $1 $2"; fi
}

probe_certificates() {
    for file; do
        section pem "$file"
        sed -n '/-----BEGIN CERTIFICATE-----/,/-----END CERTIFICATE-----/p' "$file"
    done
}
