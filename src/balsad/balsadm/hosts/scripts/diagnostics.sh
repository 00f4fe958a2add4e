# shellcheck shell=sh disable=SC2013,SC2046,SC2154
# Measurements. The probes are about the process $pid.

probe_running() {
    section running
    if [ -d "/proc/$pid" ]; then echo yes; fi
}

recent_log() {
    for file in "$output" "/proc/$pid/fd/2" /var/log/containers/*-"${container:-none}".log; do
        if [ -f "$file" ]; then tail -c 2000000 "$file"; return; fi
    done
    if [ -n "$container" ]; then
        for runtime in docker podman crictl; do
            lines=$("$runtime" logs --timestamps --tail 3000 "$container" 2>&1) && printf '%s\n' "$lines" && return
        done
    fi
    journalctl -q -a -o short-iso -n 3000 "_PID=$pid"
}

# The first line with a time shows that there is a log, even if no line matches $pattern.
probe_log() {
    probe_running
    section now; date +%Y-%m-%dT%H:%M:%S%z
    section log; recent_log | awk -v pattern="$pattern" '$0 ~ pattern || (/:[0-9][0-9]:/ && !seen++)'
}

# balsad may sync in a child.
syncing() {
    for process in "$pid" $(cat /proc/"$pid"/task/*/children); do
        for call in $(grep -lE "^($calls) " /proc/"$process"/task/*/syscall); do
            status=${call%/*}/status
            grep -q '^State:.T' "$status" || echo "$call" $(grep ctxt_switches "$status")
        done
    done
}

# SECONDS. A thread hangs if it is in the same fsync or fdatasync twice, and has not run in between.
probe_hung_sync() {
    probe_running
    case $(uname -m) in
        x86_64) calls='74|75' ;;
        ppc64* | s390x | arm* | i?86) calls='118|148' ;;
        *) calls='82|83' ;;
    esac
    first=$(syncing)
    section hung
    if [ -n "$first" ]; then sleep "$1"; syncing | grep -Fx "$first"; fi
}

file_system_type() { stat -f -c %T "$1" 2> /dev/null || :; }

dd_version() { dd --version 2> /dev/null || :; }

# DIRECTORY FILE-BYTES BLOCK-BYTES SECONDS. The time that GNU dd reports includes its fdatasync, but not its own start.
# Not synced: its file has no name.
time_syncs() {
    set -e
    export LC_ALL=C
    file=$(mktemp "$1/.check-disk.XXXXXX")
    exec 3> "$file"
    rm "$file"
    fallocate -l "$2" /proc/self/fd/3 || truncate -s "$2" /proc/self/fd/3
    # The dd of uutils truncates even its standard output.
    dd if=/dev/null conv=notrunc,fsync >&3
    IFS=. read -r started _ < /proc/uptime
    now=$started count=0
    while [ $count -lt $(($2 / $3)) ] && [ $((now - started)) -le "$4" ]; do
        dd if=/dev/urandom bs="$3" count=1 conv=notrunc,fdatasync 2>&1 >&3 || { echo 'dd failed' >&2; exit 1; }
        count=$((count + 1))
        IFS=. read -r now _ < /proc/uptime
    done
}
