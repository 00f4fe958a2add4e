# Purging Debian's etcd packages would delete /var/lib/etcd, the user etcd and the unit's links, which are now balsad's.
for postrm in "${DPKG_ROOT:-}"/var/lib/dpkg/info/etcd.postrm "${DPKG_ROOT:-}"/var/lib/dpkg/info/etcd-server.postrm; do
    if [ -f "$postrm" ] && ! grep -q balsad "$postrm"; then
        # shellcheck disable=SC2016
        sed -i '1a [ "$1" != purge ] || exit 0  # balsad has taken over the data, the user and the unit' "$postrm"
        sync "$postrm" "${postrm%/*}"
    fi
done
