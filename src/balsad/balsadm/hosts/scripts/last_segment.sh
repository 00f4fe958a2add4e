# shellcheck shell=sh
# Reads the last segment of a WAL without the space that is reserved at its end.

is_regular() { [ -f "$1" ] && [ ! -L "$1" ]; }

# WAL-DIR. Prints nothing unless the last segment is a regular file.
name_last_segment() {
    for path in "$1"/*.wal; do last=$path; done
    if is_regular "$last"; then printf '%s\n' "${last##*/}"; fi
}

# PATH. Prints a line with its size and modification time, then its bytes up to a point after which all are zero.
# Without a `cmp` that knows -n, that point is the end of the file.
print_used_part() {
    is_regular "$1" || { printf '%s is not a regular file\n' "$1" >&2; exit 1; }
    header=$(stat -c '%s %Y' "$1") || exit 1
    size=${header% *} used=65536
    while [ "$used" -lt "$size" ] && ! cmp -s -n $((size - used)) "$1" /dev/zero "$used" 2> /dev/null; do
        used=$((used * 2))
    done
    echo "$header"
    head -c "$used" "$1"
}
