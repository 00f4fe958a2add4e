# shellcheck shell=sh
# The host's side of a call. connection.py describes the frame.

# BOUNDARY SCRIPT. The errors are kept in memory, because the host may have no writable directory.
frame() {
    printf '\n%s\n' "$1"
    { frame_errors=$(exec 2>&1 >&3 3>&-; eval "set --; $2"); frame_code=$?; } 3>&1
    printf '\n%s\n%s\n%s\n%s\n%s\n' "$1" "$frame_errors" "$1" "$frame_code" "$1"
}

# The shell can take another request afterwards.
call_without_input() { frame "$@" < /dev/null; }

# BOUNDARY SCRIPT SECONDS. The shell must end, or it would run the input that the script has not read.
call_with_input() {
    frame "$1" "$2"
    if [ "$3" != 0 ]; then sleep "$3"; fi
    exit
}
