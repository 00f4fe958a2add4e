# shellcheck shell=sh
# Reads the last segments of a WAL without the space that is reserved at their end.

is_regular() { [ -f "$1" ] && [ ! -L "$1" ]; }

require_regular() { is_regular "$1" || { printf '%s is not a regular file\n' "$1" >&2; exit 1; }; }

# PATH START END. Always false without a `cmp` that knows -n.
is_zero() { cmp -s -n $(($3 - $2)) "$1" /dev/zero "$2" 2> /dev/null; }

# WAL-DIR. The last segment follows once more, after a slash, if it is a regular file.
list_segments() {
    for path in "$1"/*.wal; do printf '%s\n' "${path##*/}"; done
    if is_regular "$path"; then printf '/%s\n' "${path##*/}"; fi
}

# PATH [BYTES MD5]. Prints a line with its size, its modification time and the number of bytes that are skipped, then
# its bytes up to a point after which all are zero. The first BYTES are skipped if they have that checksum.
print_used_part() {
    require_regular "$1"
    header=$(stat -c '%s %Y' "$1") || exit 1
    size=${header% *} used=65536 skipped=0
    if [ -n "${2:-}" ] && [ "$(head -c "$2" "$1" | md5sum 2> /dev/null)" = "$3  -" ]; then skipped=$2; fi
    step=$used used=$((skipped + used))
    while [ "$used" -lt "$size" ] && ! is_zero "$1" "$used" "$size"; do
        step=$((used - skipped)) used=$((2 * used - skipped))
    done
    for _ in 1 2 3; do
        step=$((step / 2))
        if [ "$used" -le "$size" ] && is_zero "$1" $((used - step)) "$used"; then used=$((used - step)); fi
    done
    echo "$header $skipped"
    if [ "$skipped" = 0 ]; then head -c "$used" "$1"
    else dd if="$1" bs=8192 skip=$((skipped / 8192)) count=$(((used - skipped) / 8192)); fi
}
