# shellcheck shell=sh
# Reads and replaces files. Needs persist.sh.

# Takes the arguments of `test`.
check() { if test "$@"; then echo yes; fi; }

existing_files() {
    for path; do
        if [ -e "$path" ]; then echo "$path"; fi
    done
}

# shellcheck disable=SC2010
count_missing() { LC_ALL=C ls -dL -- "$@" 2>&1 | grep -c 'No such file' || :; }

read_clock() { date '+%s %z'; stat -L -c %Z "$1" 2> /dev/null || :; }

file_size() { if [ -e "$1" ]; then stat -L -c %s "$1"; else echo 0; fi; }

# PATH BLOCK-BYTES FIRST COUNT
read_blocks() { dd if="$1" bs="$2" skip="$3" count="$4" 2> /dev/null || :; }

# PATH BLOCK-BYTES COUNT. A file without a size, such as a named pipe, has its error in place of the blocks.
read_head() {
    status=0
    if [ -e "$1" ]; then status=$(stat -L -c '%s %i %z' "$1") || exit; fi
    echo "$status"
    if [ "${status%% *}" = 0 ]; then read_error "$1" "$2" 0 1; else read_blocks "$1" "$2" 0 "$3"; fi
}

# PATH BLOCK-BYTES FIRST COUNT. Prints why `read_blocks` fails, unless the file does not exist.
read_error() {
    if [ -p "$1" ] || [ -c "$1" ]; then return; fi  # reading it could block
    message=$(LC_ALL=C dd if="$1" bs="$2" skip="$3" count="$4" 2>&1 > /dev/null)
    case $?:$message in
        0:* | 1:*'No such file'* | 1:*'Not a directory'*) ;;
        1:*) printf '%s\n' "$message" ;;
        *) printf '%s\n' "$message" >&2; return 1 ;;  # dd is missing, or was killed
    esac
}

# WAL-DIR. Prints `yes` if it has segments, and all of them can be read to their end.
is_log_readable() {
    for path in "$1"/*.wal; do
        if [ ! -f "$path" ] || ! cat "$path" > /dev/null 2>&1; then return; fi
    done
    echo yes
}

# DATA-DIR WAL-DIR
denied_data_path() {
    for path in "$1/member" "$1/member/snap" "$1/member/snap/db" "$2" "$2"/*.wal; do
        # Behind a closed directory, a file seems not to exist.
        while [ ! -e "$path" ] && [ "$path" != "${path%/*}" ]; do path=${path%/*}; done
        if [ -d "$path" ] && [ ! -x "$path" ]; then printf '%s\n' "$path"; return; fi
        if { [ -f "$path" ] || [ "$path" = "$2" ]; } && [ ! -r "$path" ]; then printf '%s\n' "$path"; return; fi
    done
}

# PATH USER USER-WITH-THE-GROUP
set_owner() { chown "$2:$(id -g "$3")" "$1" && persist "$1"; }

# The marks protect leading and trailing whitespace. The file may hold secrets, so a failure prints none of it.
read_file() {
    if [ ! -e "$1" ]; then return; fi
    cat "$1" > /dev/null && printf '<' && cat "$1" && printf '>'
}

copy_file() { make_directory "$(dirname "$2")" && cp -pL "$1" "$2" && persist "$2"; }

# PATH KEPT MODE SIZE RETAIN. The temporary name starts with a dot, so kubelet and systemd ignore it.
write_file() {
    set -e
    path=$1 kept=$2 mode=''
    if [ -e "$path" ]; then path=$(readlink -f "$path"); else make_directory "${path%/*}"; fi
    new="${path%/*}/.${path##*/}.balsadm.$$"
    trap 'rm -f "$new"' EXIT
    rm -f "$new"
    if [ -e "$path" ]; then
        if [ ! -e "$kept" ]; then cp -a "$path" "$new"; rename_durably "$new" "$kept"; fi
        cp -a "$path" "$new"
        test -w "$new" || { mode=$(stat -c %a "$new"); chmod u+w "$new"; }
    else
        (umask 077; : > "$new"); mode=$3
    fi
    cat > "$new"
    test "$(wc -c < "$new")" -eq "$4"  # a connection that breaks ends the input too
    if [ -n "$5" ]; then sed "$5" "$path" >> "$new"; fi
    if [ -n "$mode" ]; then chmod "$mode" "$new"; fi
    rename_durably "$new" "$path"
}

# PATH OTHER-PATH. On Debian, rpm would create a database in the home directory.
is_packaged() {
    found=''
    for path in "$1" "$(readlink -f "$1")" "$2"; do
        if dpkg -S "$path" || { test ! -s /var/lib/dpkg/status && rpm -qf "$path"; } || apk info -qW "$path"; then
            found=yes
        fi
    done > /dev/null 2>&1
    echo "$found"
}
