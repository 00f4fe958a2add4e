# shellcheck shell=sh
# The changes that a guard has queued for a backup target.

# DIRECTORY TIMELINE RUNNER. DIRECTORY is empty for a guard that has not recorded it. The lock file has the runner.
find_queue() {
    for directory in "$1" /var/lib/balsad/spool/*-changes; do
        if [ -n "$directory" ] && [ "$(cat "$directory/lock" 2> /dev/null)" = "$3" ]; then
            printf '%s\n' "$directory/$2"
            return
        fi
    done
}

# OUTBOX. The segments that are not stored yet, and the observations.
pack_queue() {
    if cd "$1" 2> /dev/null && [ -n "$(queued_names)" ]; then
        queued_names | tar -cf - -T - || test $? = 1
    else
        head -c 1024 /dev/zero
    fi
}

queued_names() { find . -type f \( -name '*.new' -o -name 'seen-*' -o -name 'late-*' \); }
