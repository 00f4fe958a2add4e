# shellcheck shell=sh disable=SC2086,SC3013
# Finds the units that read a file.

# PATH UNIT-FILE... Prints the files with an EnvironmentFile that is the path, or that only systemd can expand.
with_environment_file() {
    wanted=$1; shift
    grep -H -s '^[[:space:]]*EnvironmentFile[[:space:]]*=' "$@" | while IFS='=' read -r origin value; do
        case $value in *%*) ;; *) is_match "/${value#*/}" "$wanted" || continue ;; esac
        printf '%s\n' "${origin%:*}"
    done
}

# PATH. The services whose files lead to the path or mention etcd, and all instances of templates among them.
candidates() {
    path=$1
    for directory in /etc/systemd/system /run/systemd/system /run/systemd/generator /run/systemd/transient \
        /usr/local/lib/systemd/system /usr/lib/systemd/system /lib/systemd/system; do
        set -- $directory/*.service $directory/*.service.d/*.conf $directory/*.wants/*@*.service
        grep -l -s -F -e "$path" -e "$(readlink -f "$path" || echo "$path")" -e etcd -e balsad "$@"
        with_environment_file "$path" "$@"
    done | sed 's,\.d/[^/]*$,,; s,.*/,,' | sort -u | while read -r name; do
        case $name in
            *@.service)
                systemctl list-units --all --plain --no-legend "${name%.service}*" | grep -o '[^ ]*@[^ ]*\.service' ;;
            *) echo "$name" ;;
        esac
    done | sort -u
}

# Prints the words of a report that may be paths: its files, and the words of its commands and variables.
named_paths() {
    printf '%s\n' "$1" | sed -n 's/^EnvironmentFiles*=\(.*\) (ignore_errors=.*/\1/p'
    printf '%s\n' "$1" | grep -v ^EnvironmentFile | tr -s ' =;"'"'" '\n' | grep '^/'
}

# PATTERN PATH. The pattern may contain spaces.
is_match() {
    separators=$IFS IFS='' status=1
    for file in $1; do
        if [ "$file" = "$2" ] || [ "$file" -ef "$2" ]; then status=0; fi
    done
    IFS=$separators
    return $status
}

# PATH. Reads patterns, and succeeds if one of them is that file.
includes() {
    while read -r pattern; do
        if is_match "$pattern" "$1"; then return 0; fi
    done
    return 1
}

# SERVICE PATH. An alias has the ID of its unit.
other_readers() {
    if [ ! -d /run/systemd/system ]; then return; fi
    for name in $(candidates "$2"); do
        if [ "$name" = "$1" ]; then continue; fi
        report=$(systemctl show -p Id -p LoadState -p FragmentPath -p DropInPaths -p EnvironmentFiles -p Environment \
            -p ExecStart -p ExecStartPre -p ExecStartPost -- "$name")
        id=$(printf '%s\n' "$report" | sed -n 's/^Id=//p')
        case $report in *LoadState=masked*) continue ;; esac
        if [ "$id" != "$1" ] && named_paths "$report" | includes "$2"; then echo "$id"; fi
    done
}
