# shellcheck shell=sh
# Reads several places at once, so that a mount that hangs hides no other. Records are lines, each written at once.

# PLACE COMMAND... Runs it in the background, between the records `begin` and `end`.
in_place() {
    case $1 in *[[:cntrl:]]*) return ;; esac
    (
        place=$1
        shift
        printf 'begin 0 0 %s\n' "$place"
        "$@"
        printf 'end 0 0 %s\n' "$place"
        wait
    ) &
}

# A process that waits for a network mount reacts only to KILL. A stopped one starts no more children.
kill_tree() {
    kill -STOP "$1" || return 0
    # shellcheck disable=SC2013 # process IDs
    for child in $(grep -l "^PPid:.$1\$" /proc/[0-9]*/status | cut -d / -f 3); do kill_tree "$child"; done
    kill -KILL "$1"
}

# SECONDS COMMAND... The places that it starts are killed after that time. The last record is `done`.
with_deadline() {
    exec 2> /dev/null
    export LC_ALL=C
    seconds=$1
    shift
    sleep "$seconds" > /dev/null &
    timer=$!
    ( ("$@"; wait); kill -KILL "$timer") &
    work=$!
    if wait "$timer"; then kill_tree "$work"; else wait "$work"; fi
    echo 'done 0 0 /'
}
