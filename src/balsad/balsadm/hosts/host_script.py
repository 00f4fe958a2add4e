"""The script that a repair runs on a member's host, or that an operator copies there: `sh NAME.sh stop`, `... start`.

It needs a POSIX `sh` and BusyBox's tools. Every external value is quoted. If the host was not inspected beforehand
(`--print`), the script itself finds which etcd is the member, and leaves all others alone.
"""

from __future__ import annotations

import os
import shlex
from hashlib import sha256
from typing import Final
from urllib.parse import quote

from balsad.balsadm.hosts.containers import RUNTIMES
from balsad.balsadm.hosts.host import DEFAULT_DIR, MemberHost
from balsad.balsadm.hosts.servers import ENVIRONMENTS, MANIFESTS, stopped_manifest

_NAME_MAX: Final = 100
STOP_WAIT_S: Final = 120
"""How long a member may take to exit once it was asked to stop.

etcd 3.5 hangs at shutdown if it was the leader when a member's address disappeared: it waits for its request for that
member's /version, which has no timeout. systemd kills it after 90 s. kubelet does so after 30 s, and may need 20 s more
to notice that the manifest is gone.
"""
KUBEADM: Final = f"/{MANIFESTS}/etcd.yaml"


def file_stem(name: str) -> str:
    """A member's name as the name of a file: `/`, quotes and whatever a shell reads are escaped as in URLs."""
    escaped = quote(name, safe="")
    if escaped[:1] in ("-", "."):
        escaped = f"%{ord(escaped[0]):X}{escaped[1:]}"
    if len(escaped) > _NAME_MAX:
        escaped = f"{escaped[:_NAME_MAX]}-{sha256(name.encode()).hexdigest()[:8]}"
    return escaped


def archive_name(name: str) -> str:
    return f"{file_stem(name)}.tar.gz"


def script_name(name: str) -> str:
    return f"{file_stem(name)}.sh"


def write_script(host: MemberHost, directory: str, stamp: str) -> None:
    """NAME.sh, beside the host's archive. Raises OSError."""
    path = os.path.join(directory, script_name(host.name))
    with open(path, "w") as file:
        file.write(script(host, stamp))
    os.chmod(path, 0o755)


def script(host: MemberHost, stamp: str) -> str:
    """The script for a host; `stamp` is a part of the names of moved data."""
    values = {
        "name": host.name,
        "archive": archive_name(host.name),
        "data": host.data_dir,
        "wal": host.wal_dir,
        "stamp": stamp,
        "unit": host.service,
        "manifest": host.manifest,
        "stopped": stopped_manifest(host.manifest) if host.manifest else "",
        "container": "",
        "user": host.user,
    }
    parts = [_HEAD, *(f"{name}={shlex.quote(value)}" for name, value in values.items())]
    if not host.is_certain:
        urls = " ".join(shlex.quote(url) for url in host.peer_urls)
        parts += [_FIND.replace("@URLS@", urls or "''"), "find_etcd"]
    parts.append(_CONTROL)
    # Not in the script's directory: it is removed, and an etcd that was started in it would have no working directory.
    if host.stop:
        parts.append(f"stop_etcd() (\ncd /\n{host.stop}\n)")
    if host.start:
        parts.append(f"start_etcd() (\ncd /\n{host.start}\n)")
    return "\n".join([*parts, _SUBCOMMANDS])


_HEAD: Final = """#!/bin/sh
# Restores one member of an etcd cluster. Run it as root on the member's host, with its archive beside it:
#   sh NAME.sh stop      on every host; then, when all of them have stopped,
#   sh NAME.sh start     on every host
# Nothing is deleted: the old data is moved aside. It may be run again, wherever it was interrupted.
set -eu
cd "$(dirname "$0")"
"""

# A container's command line, environment and user, and its mounts as a pod's manifest has them. Nothing for one that
# is gone once it is stopped, or that another program would start again.
_CONTAINER: Final = """{{$unit := index .Config.Labels "PODMAN_SYSTEMD_UNIT"}}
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
{{end}}{{end}}"""

# A second detector besides `inventory.servers`: this one runs where balsadm does not reach, often without any Python.
_FIND: Final = (
    """
# ---- which etcd of this host is the member, by name, address or data dir
# An etcd is `pod` (kubeadm's static pod), `unit`, or a container, as `docker:ID`.

fail() { echo "$1: set data-dir in the cluster file, or set data= at the top of $0" >&2; exit 1; }

# The last line of a file may lack its end.
show() { for file; do if [ -r "$file" ]; then cat "$file"; echo; fi; done; }

settings() {
    case "$1" in
        pod) show KUBEADM STOPPED ;;
        unit)
            text=$(systemctl cat "$unit" 2> /dev/null || true)
            # A config file takes precedence; its lines are read as flags.
            config=$(printf '%s\\n' "$text" | sed -n 's/^[^#]*--config-file[= ]\\([^ ]*\\).*/\\1/p')
            show $config | sed 's/^\\([a-z-]*\\): */--\\1=/'
            show $(printf '%s\\n' "$text" | sed -n 's/^EnvironmentFile=-*//p') ENVIRONMENTS
            printf '%s\\n' "$text" ;;
        *) "${1%:*}" inspect --format 'CONTAINER' "${1#*:}" ;;
    esac
}

# The value of a flag, else of its variable, in the settings of an etcd. A flag may only name the variable.
value() {
    said=$(settings "$1")
    for begin in "--$2[= ]" "$3="; do
        found=$(printf '%s\\n' "$said" | sed -n "s/^[^#]*$begin[\\"']\\{0,1\\}\\([^\\"' ]*\\).*/\\1/p" | head -n 1)
        case "$found" in '' | '\\' | "\\$$3" | "\\${$3}") ;; *) printf '%s\\n' "$found"; return ;; esac
    done
}

# The same for a directory, as a path on the host: pods and containers use a volume. `-` if there is no volume.
folder() {
    path=$(value "$@")
    if [ "$1" = unit ] || [ -z "$path" ]; then printf '%s\\n' "${path%/}"; return; fi
    settings "$1" | awk -v inside="${path%/}" -v kind="$1" '
        function end_item() {
            if (mount != "") mounts[name] = mount
            if (path != "") paths[name] = path
            name = mount = path = ""
        }
        { gsub(/["\\047\\r]/, "") }
        /^ *- / { end_item(); sub(/- /, "  ") }
        { rest = $0; sub(/^[^:]*: */, "", rest); sub(/( +#.*|[ \\/]+)$/, "", rest) }
        $1 == "name:" { name = rest }
        $1 == "mountPath:" { mount = rest }
        $1 == "hostPath:" { is_host = 1 }
        $1 == "path:" && is_host { path = rest; is_host = 0 }
        END {
            end_item()
            found = kind == "pod" ? inside : "-"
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

# yes, no, or maybe if the settings name no member.
is_member() {
    if [ -n "$data" ]; then
        case "$(folder "$1" data-dir ETCD_DATA_DIR)" in "$data") echo yes ;; '') echo maybe ;; *) echo no ;; esac
        return
    fi
    advertised=$(value "$1" initial-advertise-peer-urls ETCD_INITIAL_ADVERTISE_PEER_URLS)
    for url in @URLS@; do
        case ",$advertised," in *",$url,"*) echo yes; return ;; esac
    done
    # A pod or a unit may await a new address; a container keeps its own.
    case "$1" in *:*) if [ -n "$advertised" ]; then echo no; return; fi ;; esac
    case "$(value "$1" name ETCD_NAME)" in
        "$name") echo yes ;;
        '' | *[%$]*) echo maybe ;;
        *) echo no ;;
    esac
}

# Each one once, though `docker` may be another name for podman.
containers() {
    for runtime in RUNTIMES; do
        timeout 10 "$runtime" ps -aq 2> /dev/null | sed "s/^/$runtime:/"
    done | awk -F : '!seen[$2]++'
}

find_etcd() {
    sure='' perhaps='' others=''
    for one in pod unit; do
        if [ -z "$(settings "$one")" ]; then continue; fi
        case "$(is_member "$one")" in
            yes) sure="$sure $one" ;;
            maybe) perhaps="$perhaps $one" ;;
            *) others="$others $one" ;;
        esac
    done
    if [ "$sure" != ' pod' ] && settings unit | grep -q -E '^ExecStart=.*(docker|podman) '; then
        if [ -z "$data" ]; then fail "$unit runs a container, whose folders are not those of this host"; fi
    elif [ -z "$sure" ]; then
        for one in $(containers); do
            if [ "$(is_member "$one")" = yes ]; then sure="$sure $one"; fi
        done
    fi
    set -- ${sure:-$perhaps}
    if [ $# -gt 1 ]; then fail "more than one etcd may be $name ($*)"; fi
    if [ $# = 0 ] && [ -n "$others" ] && [ -z "$data" ]; then fail "the etcd on this host is not $name"; fi
    if [ $# = 1 ]; then
        data=${data:-$(folder "$1" data-dir ETCD_DATA_DIR)}
        wal=${wal:-$(folder "$1" wal-dir ETCD_WAL_DIR)}
    fi
    case "${1:-unit}" in
        pod) manifest=KUBEADM stopped=STOPPED ;;
        unit) user=${user:-$(settings unit | sed -n 's/^User=//p' | tail -n 1)} ;;
        *)  container=$1 data=${data:--}
            # The host may not know a user's name.
            user=$(settings "$1" | sed -n -E 's/^User=([0-9]+)$/\\1:0/p; s/^User=([0-9]+:[0-9]+)$/\\1/p') ;;
    esac
    if [ -z "$data" ] && [ -d DEFAULT_DIR ]; then data=DEFAULT_DIR; fi
    for path in "$data" "${wal:-/}"; do
        case "$path" in '' | [!/]* | *[%$]*) fail "the settings here do not say where $name has its data" ;; esac
    done
}
""".replace("KUBEADM", KUBEADM)
    .replace("STOPPED", stopped_manifest(KUBEADM))
    .replace("ENVIRONMENTS", " ".join(f"/{name}" for name in ENVIRONMENTS))
    .replace("DEFAULT_DIR", DEFAULT_DIR)
    .replace("RUNTIMES", " ".join(RUNTIMES))
    .replace("CONTAINER", _CONTAINER)
)

_CONTROL: Final = """
new="$data/member.new"
aside="$data/member.$stamp"
db="$data/member/snap/db"
# A log in its usual place moves with the data.
if [ "$wal" = "$data/member/wal" ]; then wal=''; fi

# A unit whose etcd has another data dir open is another cluster's: it is left alone.
leave_others_alone() {
    other='' group=$(systemctl show -p ControlGroup --value "$unit" 2> /dev/null || true)
    if [ -z "$group" ]; then return; fi
    for group in $(grep -l -s -e ":$group\\$" /proc/[0-9]*/cgroup); do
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
    if command -v systemctl > /dev/null; then systemctl "$1" "$unit"; else rc-service "${unit%.service}" "$1"; fi
}

stop_etcd() {
    if [ -n "$container" ]; then "${container%:*}" stop "${container#*:}"
    elif [ -z "$manifest" ]; then leave_others_alone; control stop
    # A static pod ends when its manifest is gone.
    elif [ -e "$manifest" ]; then mv "$manifest" "$stopped"; fi
}

start_etcd() {
    if [ -n "$container" ]; then "${container%:*}" start "${container#*:}"
    elif [ -z "$manifest" ]; then control start
    elif [ -e "$stopped" ]; then mv "$stopped" "$manifest"; fi
}

# Whether a process has the db open: a member locks it as long as it runs.
is_open() {
    if command -v flock > /dev/null; then ! flock -n "$db" true; return; fi
    for open in /proc/[0-9]*/fd/*; do
        if [ "$open" -ef "$db" ]; then return 0; fi
    done
    return 1
}

# Rename a directory, moving an existing one aside. One may already have been moved aside if this script was
# interrupted, and an etcd that was started meanwhile made data of its own.
place() {
    if [ ! -e "$1" ]; then return; fi
    if [ -e "$2.$stamp" ]; then old=$2.started.$stamp; else old=$2.$stamp; fi
    if [ -e "$2" ]; then mv "$2" "$old"; fi
    mv "$1" "$2"
}
"""

_SUBCOMMANDS: Final = """
case "${1:-}" in
stop)
    stop_etcd
    left=@STOP_WAIT_S@
    while [ -e "$db" ] && is_open; do
        left=$((left - 1))
        if [ "$left" = 0 ]; then
            advice='stop it manually'
            if [ -n "$manifest" ]; then advice='check that kubelet is running, or stop the etcd container manually'; fi
            echo "etcd is still running on $data after @STOP_WAIT_S@ s; $advice" >&2
            exit 1
        fi
        sleep 1
    done
    echo "$name has stopped"
    ;;
start)
    # An earlier run may still be at work here, whose connection broke.
    if command -v flock > /dev/null; then
        exec 9> .lock
        left=600
        until flock -n 9; do
            left=$((left - 1))
            if [ "$left" = 0 ]; then echo "another run of this script is still in progress" >&2; exit 1; fi
            sleep 1
        done
    fi
    if [ ! -e "$aside" ] || [ -e "$new" ]; then
        if [ -e "$db" ] && is_open; then echo "etcd is running on $data; first run: sh $0 stop" >&2; exit 1; fi
    fi
    # Whatever needs disk space is written before anything is moved.
    if [ ! -e "$aside" ]; then
        mkdir -m 700 -p "$data"
        rm -rf "$new"
        mkdir -m 700 "$new"
        tar -xzf "$archive" -C "$new"
        # The data dir may be a link, or root's with rights for etcd's group.
        owner=$(stat -L -c %u:%g "$data")
        if [ "${owner%:*}" = 0 ] && [ -e "$data/member/snap" ]; then owner=$(stat -L -c %u:%g "$data/member/snap"); fi
        # A data dir that was lost is recreated, and the disk below may be new, too.
        if [ "${owner%:*}" = 0 ] && [ -n "$user" ]; then
            case "$user" in *:*) owner=$user ;; *) owner=$(id -u "$user"):$(id -g "$user") ;; esac
            chown "$owner" "$data"
        fi
        chown -R "$owner" "$new"
        if command -v chcon > /dev/null; then chcon -R --reference="$data" "$new" 2> /dev/null || true; fi
    fi
    if [ -n "$wal" ] && [ -e "$new/wal" ]; then
        rm -rf "$wal.new"
        cp -a "$new/wal" "$wal.new"
        rm -r "$new/wal"
    fi
    sync
    if [ ! -e "$aside" ]; then
        if [ -e "$data/member" ]; then mv "$data/member" "$aside"; else mkdir "$aside"; fi
    fi
    if [ -n "$wal" ]; then place "$wal.new" "$wal"; fi
    place "$new" "$data/member"
    start_etcd 9>&-
    echo "$name is starting; its old data is in $aside"
    ;;
retire)
    # A file replaces the member directory, so that an etcd started here cannot serve the old data.
    if [ ! -e "$aside" ] && [ -e "$data/member" ]; then mv "$data/member" "$aside"; fi
    if [ ! -e "$data/member" ]; then
        echo "$name is in no cluster now. Its data is in $aside. To add it: balsadm recover member" > "$data/member"
    fi
    ;;
*)
    echo "usage: sh $0 stop | start" >&2
    exit 2
    ;;
esac
""".replace("@STOP_WAIT_S@", str(STOP_WAIT_S))
