# shellcheck shell=sh
# Opens a TCP connection.

# HOST PORT [SECONDS]. Debian's BusyBox has no `nc -z`. Below sshd, bash would first run ~/.bashrc.
connect() {
    if command -v bash > /dev/null; then
        # shellcheck disable=SC2016
        timeout "${3:-5}" bash --norc -c ': < "/dev/tcp/$0/$1"' "$1" "$2"
    else
        nc -z -w "${3:-5}" "$1" "$2" || busybox nc -w "${3:-5}" "$1" "$2" -e true
    fi
}
