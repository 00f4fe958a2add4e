# shellcheck shell=sh
# Whether a process has read the present version of its config file.

# Prints `newer` if the file $2 was modified after the process $1 started. Both times are rounded down to seconds.
compare_config_age() {
    case $2 in /*) file=/proc/$1/root$2 ;; *) file=/proc/$1/cwd/$2 ;; esac
    modified=$(stat -L -c %Y "$file" 2> /dev/null) || return 0
    ticks=$(sed 's/.*) //' "/proc/$1/stat" | cut -d ' ' -f 20)
    boot=$(sed -n 's/^btime //p' /proc/stat)
    [ -n "$ticks" ] && [ -n "$boot" ] || return 0
    # Linux reports 100 ticks a second. No restart could catch up with a time in the future.
    if [ "$modified" -gt $((boot + ticks / 100 + 1)) ] && [ "$modified" -le "$(date +%s)" ]; then echo newer; fi
}
