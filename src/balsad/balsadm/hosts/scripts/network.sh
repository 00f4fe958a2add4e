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

# PID. etcd's own releases have no C library, unlike balsad and the builds of some distributions.
print_if_static() {
    maps=$(cat "/proc/$1/maps" 2> /dev/null) || return 0
    case $maps in '' | */libc[.-]* | */ld-musl*) ;; *) echo yes ;; esac
}

# [PID]. This and the following functions print sections of a probe.
probe_network() {
    section network; cat /proc/sys/kernel/random/boot_id; readlink /proc/self/ns/net
    section process-network; [ -z "${1:-}" ] || readlink "/proc/$1/ns/net"
    section static-process; [ -z "${1:-}" ] || print_if_static "$1"
    section addresses; assigned_addresses
    section binds-any; cat /proc/sys/net/ipv4/ip_nonlocal_bind
    section listeners; grep -h ' 0A ' /proc/net/tcp /proc/net/tcp6
    section time; date +%s
}

# NAME. Like the next one, it runs in the background, so it prints its line at once.
print_resolved() {
    command -v getent > /dev/null && command -v timeout > /dev/null || return 0
    # Without a C library, Go asks only /etc/hosts and DNS.
    if grep -Eqs '^hosts:[^#]*(mdns|myhostname|mymachines|libvirt|wins|resolve)' /etc/nsswitch.conf; then
        print_addresses resolved-by-go "$1" -s 'hosts:files dns' &
    fi
    print_addresses resolved "$1"
    wait
}

# KIND NAME [OPTION...]
print_addresses() {
    kind=$1 name=$2
    shift 2
    found=$(timeout 6 getent "$@" ahosts "$name")
    case $? in
        0 | 2 | 124) echo "$kind $name $(echo "$found" | cut -d ' ' -f 1 | tr '\n' ' ')" ;;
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
