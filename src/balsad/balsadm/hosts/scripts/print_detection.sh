# shellcheck shell=sh disable=SC1003,SC2013,SC2016,SC2086,SC2154,SC3013
# Detects the installation on a host that balsadm could not inspect. It asks systemd as balsadm does, but accepts only
# plain values and fails on all others.

# The unit's settings as flags, one on each line. A value that cannot be determined is `$`.
unit_flags() {
    report=$(systemctl show -p ExecStart -p Environment -p EnvironmentFiles -p UnsetEnvironment "$unit" 2> /dev/null)
    program=$(printf '%s\n' "$report" | sed -n 's/^ExecStart={ path=\([^ ]*\).*/\1/p')
    if [ "$(head -c 2 "$program" 2> /dev/null)" = '#!' ] && grep -q -i -E "$hides_directories" "$program"; then
        echo '--name=$'; return
    fi
    {
        printf '%s\n' "$report" | sed 's/^/!/'
        printf '%s\n' "$report" | sed -n 's/^EnvironmentFiles*=\(.*\) (ignore_errors=.*/\1/p' |
            while read -r pattern; do (IFS=; show $pattern); done
    } | awk '
        function plain(text) { return text ~ /[ \t"\047\\]/ ? "$" : text }
        function assign(text,  at) { at = index(text, "="); env[substr(text, 1, at - 1)] = substr(text, at + 1) }
        sub(/^!ExecStart=.* argv\[\]=/, "") { sub(/ ; ignore_errors=.*/, ""); command = $0; next }
        sub(/^!UnsetEnvironment=/, "") { split($0, unset, " "); next }
        sub(/^!Environment=/, "") {
            while (match($0, /"([^"\\]|\\.)*"|[^ ]+/)) {
                word = substr($0, RSTART, RLENGTH); $0 = substr($0, RSTART + RLENGTH)
                gsub(/^"|"$/, "", word)
                last = word ~ /^[A-Za-z0-9_]+=/ ? word : last " " word
                assign(last)
            }
            next
        }
        {
            while ((sub(/\\$/, "") || /^[^#;=]*=[ \t]*("[^"]*|\047[^\047]*)$/ && sub(/$/, " ")) && (getline more) > 0)
                $0 = $0 more
            if (!/^[ \t]*[A-Za-z0-9_]+[ \t]*=/) next
            sub(/^[ \t]+/, ""); sub(/[ \t]*=[ \t]*/, "="); sub(/[ \t\r]+$/, "")
            if (/^[^=]*=("[^"]*"|\047[^\047]*\047)$/) { sub(/=./, "="); sub(/.$/, "") }
            assign($0)
        }
        END {
            if (command == "") exit
            for (n in unset) delete env[unset[n]]
            for (name in env) if (name ~ /^ETCD_/ && env[name] != "") {
                flag = tolower(substr(name, 6)); gsub(/_/, "-", flag); flags[flag] = plain(env[name])
            }
            if (!match(command, /(^|[ \/])(etcd|balsad)( |$)/) || command ~ /docker|podman|[;&|]| ETCD_/) {
                print "--name=$"; exit
            }
            command = substr(command, RSTART + RLENGTH); line = ""
            while (match(command, /\$[{]?[A-Za-z0-9_]+[}]?/)) {
                name = substr(command, RSTART + 1, RLENGTH - 1); is_part = gsub(/[{}]/, "", name)
                line = line substr(command, 1, RSTART - 1) (name in env ? env[name] : is_part ? "$" : "")
                command = substr(command, RSTART + RLENGTH)
            }
            count = split(line command, words, " "); flag = ""
            for (n = 1; n <= count; n++) {
                word = words[n]
                if (sub(/^--?/, "", word)) {
                    flag = word; sub(/=.*/, "", flag); word = substr(word, length(flag) + 2)
                } else if (flags[flag] != "") word = "$"
                if (word ~ /^"[^"]*"$/) gsub(/"/, "", word)
                flags[flag] = plain(word)
            }
            print "--unit"
            for (flag in flags) print "--" flag "=" flags[flag]
        }'
}

unit_settings() {
    flags=$(unit_flags || :)
    config=$(printf '%s\n' "$flags" | sed -n 's/^--config-file=//p')
    if [ -z "$config" ]; then printf '%s' "$flags"; return; fi
    # A config file replaces all other settings.
    echo --unit
    show "$config" | tr -d '\r' | sed -n 's/  *#.*//; s/ *$//; s/^\([a-z-]*\): */--\1=/p' | sed 's/=.* .*/=$/'
}

# ---- which etcd of this host is the member, by name, address or data dir
# An etcd is `pod` (kubeadm's static pod), `unit`, or a container, as `docker:ID`.

fail() { echo "$1: set data-dir in the cluster file, or set data= at the top of $0" >&2; exit 1; }

# The last line of a file may lack its end.
show() { for file; do if [ -r "$file" ]; then cat "$file"; echo; fi; done; }

settings() {
    case "$1" in
        pod) show "$manifests/etcd.yaml" "${manifests%/*}/etcd.yaml.stopped" ;;
        unit) unit_settings ;;
        *) "${1%:*}" inspect --format '{{$unit := index .Config.Labels "PODMAN_SYSTEMD_UNIT"}}
{{- $managed := or .HostConfig.AutoRemove (and $unit (not (index .Config.Labels "io.podman.compose.project")))}}
{{- $managed = or $managed (index .Config.Labels "io.kubernetes.pod.name")}}
{{- $managed = or $managed (index .Config.Labels "com.docker.swarm.task.id")}}
{{- if not $managed}}{{range .Args}} {{.}}{{end}}
{{range .Config.Env}}{{println .}}{{end}}User={{.Config.User}}
{{if eq .Path "/opt/bitnami/scripts/etcd/entrypoint.sh"}}ETCD_DATA_DIR=/bitnami/etcd/data{{end}}
{{range .Mounts}}- name: {{.Destination}}
mountPath: {{.Destination}}
hostPath:
path: {{.Source}}
{{end}}{{end}}' "${1#*:}" ;;
    esac
}

# The value of a flag, else of its variable, in the settings of an etcd. A flag may only name the variable.
value() {
    text=$(settings "$1")
    for begin in "--$2[= ]" "$3="; do
        found=$(printf '%s\n' "$text" | sed -n "s/^[^#]*${begin}[\"']\{0,1\}\([^\"' ]*\).*/\1/p" | head -n 1)
        case "$found" in '' | '\' | "\$$3" | "\${$3}") ;; *) printf '%s\n' "$found"; return ;; esac
    done
}

# The same for a directory, as a path on the host: pods and containers use a volume. `-` if there is no volume.
host_path() {
    path=$(value "$@")
    if [ "$1" = unit ] || [ -z "$path" ]; then printf '%s\n' "${path%/}"; return; fi
    settings "$1" | awk -v inside="${path%/}" -v kind="$1" '
        function end_item() {
            if (mount != "") mounts[name] = mount
            if (path != "") paths[name] = path
            name = mount = path = ""
        }
        { gsub(/["\047\r]/, "") }
        /^ *- / { end_item(); sub(/- /, "  ") }
        { rest = $0; sub(/^[^:]*: */, "", rest); sub(/( +#.*|[ \/]+)$/, "", rest) }
        $1 == "name:" { name = rest }
        $1 == "mountPath:" { mount = rest; has_mounts = 1 }
        $1 == "hostPath:" { is_host = 1 }
        $1 == "path:" && is_host { path = rest; is_host = 0 }
        END {
            end_item()
            found = kind == "pod" && !has_mounts ? inside : "-"
            for (name in paths) {
                mount = mounts[name]
                if (length(mount) > length(best) && index(inside "/", mount "/") == 1) {
                    best = mount
                    found = paths[name] substr(inside, length(best) + 1)
                }
            }
            print found
        }'
}

# yes, no, `name` if only the name matches, or maybe if the settings do not show the data directory.
is_member() {
    if [ -n "$data" ]; then
        case "$(host_path "$1" data-dir ETCD_DATA_DIR)" in
            "$data") echo yes ;;
            '' | [!/]*) echo maybe ;;
            *) echo no ;;
        esac
        return
    fi
    is_default=''
    advertised=$(value "$1" initial-advertise-peer-urls ETCD_INITIAL_ADVERTISE_PEER_URLS)
    # An IPv6 address must not be expanded as a pattern.
    set -f; set -- "$1" $peer_urls; set +f
    kind=$1; shift
    for url; do
        case ",$advertised," in *",$url,"*) echo yes; return ;; esac
        if [ -z "$advertised" ] && [ "$url" = http://localhost:2380 ]; then is_default=yes; fi
    done
    # A pod or a unit may await a new address; a container keeps its own.
    case "$kind" in *:*) if [ -n "$advertised" ]; then echo no; return; fi ;; esac
    found=$(value "$kind" name ETCD_NAME)
    if [ "${found:-default}" != "$name" ]; then echo no
    elif [ -n "$is_default" ]; then echo yes
    elif [ -n "$advertised" ]; then echo name
    else echo no; fi
}

# Each one once, though `docker` may be another name for podman.
containers() {
    for runtime in $runtimes; do
        timeout 10 "$runtime" ps -aq 2> /dev/null | sed "s/^/$runtime:/"
    done | awk -F : '!seen[$2]++'
}

find_etcd() {
    sure='' perhaps='' container=''
    for candidate in k3s rke2; do
        if [ -z "$data" ] && [ -d /var/lib/rancher/$candidate/server ]; then
            fail "$candidate manages etcd here; use '$candidate server --cluster-reset', or for a separate etcd"
        fi
    done
    for candidate in pod unit; do
        if [ -z "$(settings "$candidate")" ]; then continue; fi
        case "$(is_member "$candidate")" in
            yes) sure="$sure $candidate" ;;
            maybe | name) perhaps="$perhaps $candidate" ;;
        esac
    done
    if [ "$sure" != ' pod' ] &&
        systemctl show -p ExecStart "$unit" 2> /dev/null | grep -q -E 'docker|podman'; then
        if [ -z "$data" ]; then fail "$unit runs a container, whose directories are not those of this host"; fi
    elif [ -z "$sure" ]; then
        for candidate in $(containers); do
            if [ "$(is_member "$candidate")" = yes ]; then sure="$sure $candidate"; fi
        done
    fi
    set -- ${sure:-$perhaps}
    if [ $# -gt 1 ]; then fail "more than one etcd may be $name ($*)"; fi
    if [ $# = 0 ] && [ -z "$data" ]; then fail "no settings on this host have the peer URL of $name"; fi
    if [ $# = 1 ]; then
        data=${data:-$(host_path "$1" data-dir ETCD_DATA_DIR)}
        wal=${wal:-$(host_path "$1" wal-dir ETCD_WAL_DIR)}
    fi
    case "${1:-unit}" in
        pod)
            manifest=$manifests/etcd.yaml
            for file in "$manifests"/*; do
                if [ "$file" != "$manifest" ] && grep -qs -e "--data-dir=$(value pod data-dir -)\$" "$file"; then
                    echo "kubelet also runs $file; move it out of $manifests" >&2; exit 1
                fi
            done ;;
        unit)
            if systemctl show -p NeedDaemonReload "$unit" 2> /dev/null | grep -q =yes; then
                echo "$unit has changed on disk; first run: systemctl daemon-reload" >&2; exit 1
            fi
            user=${user:-$(systemctl show -p User "$unit" 2> /dev/null | cut -d = -f 2-)} ;;
        *)  container=$1 data=${data:--}
            # The host may not know a user's name.
            user=$(settings "$1" | sed -n -E 's/^User=([0-9]+)$/\1:0/p; s/^User=([0-9]+:[0-9]+)$/\1/p') ;;
    esac
    for path in "$data" "${wal:-/}"; do
        case "$path" in '' | [!/]* | *[%$]*) fail "the settings here do not say where $name has its data" ;; esac
    done
}

find_etcd

# A unit whose etcd has another data dir open is another cluster's: it is left alone.
leave_others_alone() {
    other='' group=$(systemctl show -p ControlGroup "$unit" | cut -d = -f 2-)
    if [ -z "$group" ]; then return; fi
    for group in $(grep -l -s -e ":$group\$" /proc/[0-9]*/cgroup); do
        for open in "${group%/cgroup}"/fd/*; do
            if [ "$open" -ef "$db" ]; then return; fi
            case "$(readlink "$open" || true)" in
                "$data"/*) return ;;
                */member/snap/db) other=$(readlink "$open" || true) ;;
            esac
        done
    done
    if [ -n "$other" ]; then echo "$unit runs an etcd on $other, not on $data, so it was not stopped" >&2; exit 1; fi
}

control() {
    if [ -n "$container" ]; then "${container%:*}" "$1" "${container#*:}"
    elif [ -n "$manifest" ]; then "$1_pod"
    elif command -v systemctl > /dev/null; then leave_others_alone; "$1_unit"
    else rc-service "${unit%.service}" "$1"; fi
}
stop_etcd() { control stop; await_exit 'stop it manually'; }
start_etcd() { control start; }
