# shellcheck shell=sh disable=SC2086,SC3013
# Finds the units that read a file.

# PATH. The services whose files name the path or mention etcd, and all instances of templates among them.
candidates() {
    for directory in /etc/systemd/system /run/systemd/system /run/systemd/generator /run/systemd/transient \
        /usr/local/lib/systemd/system /usr/lib/systemd/system /lib/systemd/system; do
        grep -l -s -F -e "$1" -e "$(readlink -f "$1" || echo "$1")" -e etcd -e balsad \
            $directory/*.service $directory/*.service.d/*.conf $directory/*.wants/*@*.service
    done | sed 's,\.d/[^/]*$,,; s,.*/,,' | sort -u | while read -r name; do
        case $name in
            *@.service)
                systemctl list-units --all --plain --no-legend "${name%.service}*" | grep -o '[^ ]*@[^ ]*\.service' ;;
            *) echo "$name" ;;
        esac
    done | sort -u
}

# Prints the words of a report that may be paths: its files, and the words of its commands and variables.
named_paths() { sed 's/ (ignore_errors=.*//' | tr -s ' =;"'"'" '\n' | grep '^/'; }

# PATH. Reads patterns, and succeeds if one of them is that file.
includes() {
    while read -r pattern; do
        for file in $pattern; do
            if [ "$file" = "$1" ] || [ "$file" -ef "$1" ]; then return 0; fi
        done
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
        if [ "$id" != "$1" ] && printf '%s\n' "$report" | named_paths | includes "$2"; then echo "$id"; fi
    done
}
