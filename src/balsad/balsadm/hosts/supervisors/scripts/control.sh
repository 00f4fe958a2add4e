# shellcheck shell=sh disable=SC2154,SC2251
# What all supervisors share. Each adds stop_etcd and start_etcd.
# Needs data_lock.sh, $wait_s, and $pid, which is empty if the member's process is unknown.

set -e

# A zombie has an empty command line.
has_exited() { if [ -n "$pid" ]; then ! grep -qs . "/proc/$pid/cmdline"; else ! is_open; fi; }
wait_for() {
    # A member usually exits at once, and the cluster may be down meanwhile.
    for _ in 1 2 3 4 5; do
        if "$1"; then return; fi
        sleep 0.03
    done
    left=$(($2 * 5))
    until "$1"; do
        left=$((left - 1))
        if [ "$left" -le 0 ]; then return 1; fi
        sleep 0.2
    done
}
await_exit() {
    wait_for has_exited "$wait_s" || { echo "etcd is still running on $data after $wait_s s; $1" >&2; exit 1; }
}
stop_and_confirm() {
    stop_etcd
    pid=''
    await_exit 'stop it manually'
}
restart_etcd() { stop_and_confirm; start_etcd; }
