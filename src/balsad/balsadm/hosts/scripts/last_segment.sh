# shellcheck shell=sh
# Reads the last segments of a WAL without the space that is reserved at their end.

is_regular() { [ -f "$1" ] && [ ! -L "$1" ]; }

require_regular() { is_regular "$1" || { printf '%s is not a regular file\n' "$1" >&2; exit 1; }; }

# PATH START END. Always false without a `cmp` that knows -n.
is_zero() { cmp -s -n $(($3 - $2)) "$1" /dev/zero "$2" 2> /dev/null; }

# WAL-DIR. Prints nothing unless the last segment is a regular file.
name_last_segment() {
    for path in "$1"/*.wal; do last=$path; done
    if is_regular "$last"; then printf '%s\n' "${last##*/}"; fi
}

list_segments() { for path in "$1"/*.wal; do printf '%s\n' "${path##*/}"; done; }

# PATH. Prints a line with its size and modification time, then its bytes up to a point after which all are zero.
print_used_part() {
    require_regular "$1"
    header=$(stat -c '%s %Y' "$1") || exit 1
    size=${header% *} used=65536
    while [ "$used" -lt "$size" ] && ! is_zero "$1" "$used" "$size"; do
        used=$((used * 2))
    done
    echo "$header"
    head -c "$used" "$1"
}
