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
