# shellcheck shell=sh
# Reads the last segment of a WAL without the space that is reserved at its end.

is_regular() { [ -f "$1" ] && [ ! -L "$1" ]; }

require_regular() { is_regular "$1" || { printf '%s is not a regular file\n' "$1" >&2; exit 1; }; }

# PATH START END. Always false without a `cmp` that knows -n.
is_zero() { cmp -s -n $(($3 - $2)) "$1" /dev/zero "$2" 2> /dev/null; }

# WAL-DIR. Prints nothing unless the last segment is a regular file.
name_last_segment() {
    for path in "$1"/*.wal; do last=$path; done
    if is_regular "$last"; then printf '%s\n' "${last##*/}"; fi
}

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

# PATH BLOCK-BYTES COUNT. Prints the last blocks before a point after which all bytes are zero.
print_used_end() {
    require_regular "$1"
    size=$(stat -c %s "$1") || exit 1
    low=0 high=$(((size + $2 - 1) / $2))
    while [ "$low" -lt "$high" ]; do # bisection: the blocks from `high` on are zero
        middle=$(((low + high) / 2))
        if is_zero "$1" $((middle * $2)) "$size"; then high=$middle size=$((middle * $2)); else low=$((middle + 1)); fi
    done
    # One more block, because the last record can end with zeros.
    dd if="$1" bs="$2" skip=$((high > $3 ? high - $3 : 0)) count=$((high > $3 ? $3 + 1 : high + 1))
}
