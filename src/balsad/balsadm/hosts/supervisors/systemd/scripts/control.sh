# shellcheck shell=sh disable=SC2086,SC2154
# Controls the unit $unit. Needs persist.sh and dependents.sh.

# Not synced: /run ends with the boot.
record_dependents() {
    dependents="$dependents $(active_dependents "$unit")"
    if mkdir -p /run/balsadm 2> /dev/null; then printf '%s\n' $dependents > "/run/balsadm/$unit" || :; fi
}
# A unit that crashed repeatedly refuses to start until its failures are reset.
prepare_start() {
    case $(systemctl show -p NeedDaemonReload -- "$unit") in *=yes) systemctl daemon-reload ;; esac
    systemctl reset-failed -- "$unit" 2> /dev/null || :
}
# As systemd does after TimeoutStopSec. While it still waits for a dependent, the member has not been asked to stop.
await_unit() {
    if wait_for "$1" "$wait_s"; then return; fi
    if [ "$(systemctl is-active -- "$unit")" = deactivating ]; then systemctl kill -s KILL -- "$unit" || :; fi
    wait_for "$1" 10 || { echo "$unit did not stop within $wait_s s; see systemctl list-jobs" >&2; exit 1; }
}
is_inactive() {
    case $(systemctl is-active -- "$unit") in inactive | failed | unknown) ;; *) return 1 ;; esac
}
# Not synced: /run ends with the boot.
start_with_dependents() {
    systemctl start --no-block -- "$unit"
    for other in $dependents; do systemctl start --no-block -- "$other" || :; done
    rm -f "/run/balsadm/$unit" 2> /dev/null || :
}
stop_unit() {
    record_dependents
    systemctl stop --no-block -- "$unit"
    await_unit is_inactive
    await_exit "$unit does not control it, so stop it manually"
}
start_unit() {
    record_dependents
    prepare_start
    start_with_dependents
}
restart_unit() {
    record_dependents
    prepare_start
    systemctl restart --no-block -- "$unit"
    if [ -n "$pid" ]; then await_unit has_exited; fi
    start_with_dependents
}
stop_etcd() { stop_unit; }
start_etcd() { start_unit; }
restart_etcd() { restart_unit; }

unit_state() {
    systemctl show -p ActiveState -p SubState -p Result -p MainPID -p ExecMainStatus -p Job \
        -p ExecStartPre -p ExecStart -p WorkingDirectory -- "$unit"
}
unit_log() { journalctl -q --no-pager -o cat -n "$1" -u "$unit"; }
# Prints the line number and the file of the limit that takes effect, and then that line.
unit_memory_limit() {
    systemctl cat -- "$unit" | awk '
        /^# \// && previous == "" { file = substr($0, 3); first = NR }
        /^[ \t]*Memory(Max|Limit)[ \t]*=/ { found = NR - first " " file "\n" $0 }
        { previous = $0 }
        END { print found }
    '
}
# etcd responds to clients a moment before it reports that it is ready.
unit_restarts() {
    for _ in 1 2 3 4 5; do
        if [ "$(systemctl show -p SubState -- "$unit")" = SubState=start ]; then sleep 1; else break; fi
    done
    systemctl show -p SubState -p NRestarts -p Type -- "$unit"
}
# SECONDS PATTERN
unit_events() { journalctl -q --no-pager -o cat --since "-$1s" -u "$unit" | grep -a -E "$2" | tail -n 1000; }
inactive_units() { for other; do systemctl is-active -q -- "$other" || echo "$other"; done; }
unit_enablement() { systemctl is-enabled -- "$unit" 2> /dev/null || :; }
reload_units() { systemctl daemon-reload; }
enable_unit() {
    reload_units && systemctl enable -- "$unit" && persist /etc/systemd/system/*.wants /etc/systemd/system/*.requires
}
disable_unit() {
    systemctl disable -- "$unit" && rm -f "/run/balsadm/$unit" &&
        persist /etc/systemd/system/*.wants /etc/systemd/system/*.requires
}

# systemd 219 does not know `infinity`. Not synced: the file is below /run.
lift_start_timeout() { mkdir -p "${1%/*}" && printf '[Service]\nTimeoutStartSec=0\n' > "$1" && reload_units; }
# Not synced: the file is below /run.
restore_start_timeout() { rm -f "$1" && reload_units; }
