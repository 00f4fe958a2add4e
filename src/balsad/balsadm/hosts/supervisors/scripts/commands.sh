# shellcheck shell=sh disable=SC2154
# Runs $stop_command and $start_command in /, because the directory of this script may be removed.

# Sets $log to the file for the output of the start command. A server that the command leaves in the background keeps
# writing there, so it can be neither the connection nor a deleted file. Not synced: it is only a log.
find_log() {
    for parent in /var/tmp /tmp "${HOME:-/}"; do
        log_dir=$parent/balsadm-$(id -u)
        log=$log_dir/$log_name
        mkdir -m 700 "$log_dir" 2> /dev/null || :
        if [ -d "$log_dir" ] && [ ! -L "$log_dir" ] && [ -O "$log_dir" ] && touch "$log" 2> /dev/null; then return; fi
    done
    echo "cannot create a file in /var/tmp, /tmp or the home directory for the output of the start command" >&2
    exit 1
}

start_log() { find_log; tail -n "$1" "$log"; }

run_stop_command() {
    if [ -n "$start_command" ]; then find_log; fi
    # The host keeps the error output, so a connection that breaks does not end the command.
    (cd / && timeout "$wait_s" sh -ec "$stop_command" >&2) || {
        code=$?
        case $code in 124 | 143) echo "the stop command did not finish within $wait_s s" >&2 ;; esac
        exit $code
    }
    await_exit 'check the stop command'
}

# In its own session, the server outlives the connection, Ctrl+C and the timeout. Not synced: it is only a log.
run_start_command() {
    find_log
    detach=$(command -v setsid || :)
    # sudo remembers a password only for the terminal.
    case $start_command in *sudo*) if (: < /dev/tty) 2> /dev/null; then detach=''; fi ;; esac
    rm -f "$log"
    code=0
    # shellcheck disable=SC2016
    (cd / && timeout "$wait_s" sh -c '$1 sh -ec "$2" & wait $!' sh "$detach" "$start_command") \
        < /dev/null >> "$log" 2>&1 || code=$?
    case $code in
        0) ;;
        124 | 143)
            if is_open; then return; fi  # the command runs the server in the foreground
            tail -n 5 "$log"
            echo "the start command did not finish within $wait_s s" >&2
            exit 1 ;;
        *)
            tail -n 5 "$log"
            echo "the start command failed with exit code $code" >&2
            exit 1 ;;
    esac
}

restart_etcd() { stop_and_confirm; start_etcd; }
