# shellcheck shell=sh
# shellcheck disable=SC2154
# The lock in the directory $directory. repair_lock.py describes it. Needs persist.sh and paths.sh.

lock="$directory/repair.lock"

read_lock() {
    test -L "$lock" || return 0
    if text=$(readlink "$lock") && at=$(stat -c %Y "$lock"); then echo "$(date +%s) $at $text"; fi
}

# TEXT EXPIRED_TEXT CREATES. Prints the text of another holder. The last `ln` reports why there can be no link.
take_lock() {
    if [ -n "$3" ]; then make_private "$directory" || return; fi
    test -d "$directory" || { echo missing; return; }
    if [ -L "$lock" ] && [ "$(readlink "$lock")" = "$2" ]; then rm -f "$lock"; fi
    ln -s "$1" "$lock" 2> /dev/null || readlink "$lock" || ln -s "$1" "$lock" || return
    persist "$lock"
}

# MARK [OPTION]... Prints the text of another holder. Not synced: with an earlier time, the lock expires by itself.
touch_lock() {
    mark=$1
    shift
    case $(readlink "$lock") in
        *"$mark") touch -h "$@" "$lock" ;;
        *) readlink "$lock" || true ;;
    esac
}

# MARK ORIGIN
release_lock() {
    case $(readlink "$lock") in *"$1" | *"$2") remove_durably -f "$lock" ;; esac
}

list_directory() {
    test ! -d "$directory" || ls "$directory"
}
