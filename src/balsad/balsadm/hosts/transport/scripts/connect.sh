# shellcheck shell=sh
# Opens a TCP connection.

# HOST PORT. Debian's BusyBox has no `nc -z`.
connect() {
    if command -v bash > /dev/null; then
        # shellcheck disable=SC2016
        timeout 5 bash -c ': < "/dev/tcp/$0/$1"' "$1" "$2"
    else
        nc -z -w 5 "$1" "$2" || busybox nc -w 5 "$1" "$2" -e true
    fi
}
