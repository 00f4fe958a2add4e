# shellcheck shell=sh disable=SC2012,SC2013,SC2154
# What the process $pid uses of its host. These run repeatedly, so they start few programs.

PATH=$PATH:/usr/sbin:/sbin

# Each line is: controller, depth of the cgroup, file, a line of that file.
cgroup_files() {
    awk '
        function show(controller, names,    tree, path, count, files, depth, at, file, line) {
            tree = (controller in group) ? controller : "unified"
            if (!(tree in point) || index(group[tree], root[tree]) != 1) return
            path = root[tree] == "/" ? group[tree] : substr(group[tree], length(root[tree]) + 1)
            sub(/\/$/, "", path)
            if ((getline line < (point[tree] path "/cgroup.procs")) < 0) return
            print controller, 0, "path", group[tree]
            count = split(names, files, " ")
            do {
                for (at = 1; at <= count; at++) {
                    file = point[tree] path "/" files[at]
                    while ((getline line < file) > 0) print controller, depth + 0, files[at], line
                    close(file)
                }
                depth++
            } while (sub(/\/[^\/]*$/, "", path))
        }
        FILENAME ~ /mountinfo$/ {
            if ($(NF - 2) !~ /^cgroup2?$/) next
            count = split($(NF - 2) == "cgroup2" ? "unified" : $NF, trees, ",")
            for (at = 1; at <= count; at++) if (!(trees[at] in point)) { root[trees[at]] = $4; point[trees[at]] = $5 }
            next
        }
        {
            split($0, parts, ":")
            count = split(parts[2] == "" ? "unified" : parts[2], trees, ",")
            for (at = 1; at <= count; at++) group[trees[at]] = substr($0, length(parts[1] parts[2]) + 3)
        }
        END {
            show("cpu", "cpu.max cpu.cfs_quota_us cpu.cfs_period_us cpu.stat")
            show("memory", "memory.max memory.high memory.limit_in_bytes memory.stat memory.events memory.oom_control")
        }
    ' /proc/self/mountinfo "/proc/$pid/cgroup"
}

probe_limits() {
    section stat; cat "/proc/$pid/stat"
    section uptime; cat /proc/uptime
    section host; grep -hE '^(MemTotal|MemAvailable|Cpus_allowed_list):' /proc/meminfo "/proc/$pid/status"
    section online; cat /sys/devices/system/cpu/online
    section cgroup; cgroup_files
}

# KIND PATH...
measure() {
    kind=$1
    shift
    for path; do
        shift
        if [ -e "$path" ]; then set -- "$@" "$path"; fi
    done
    if [ $# = 0 ]; then return; fi
    section sizes "$kind"; du -skH "$@"
    section devices "$kind"; stat -L -c '%d %n' "$@"
}

# DATA-DIR WAL-DIR. k3s and RKE2 keep their snapshots and their old data beside the data dir.
probe_volumes() {
    snap=$1/member/snap
    section volumes; stat -f -c '%S %b %f %a %n' "$snap/db" "$2"
    measure database "$snap/db"
    measure wal "$2"
    case $1 in
        */server/db/etcd) measure snapshots "$snap"/*.snap "$snap"/*.snap.db "${1%/*}/snapshots" ;;
        *) measure snapshots "$snap"/*.snap "$snap"/*.snap.db ;;
    esac
    measure old "$1"/member.* "$1"/repair.* "$snap".* "$snap"/db.tmp* "$2".* "$1".*/member "$1"-old-*/member
}

# UNIT UPTIME-MAX BEFORE. Why the previous process ended, if this one is young. BEFORE is how far to look back.
probe_last_exit() {
    read -r stat < "/proc/$pid/stat" || return 0
    IFS=. read -r now _ < /proc/uptime
    age=$((now - $(echo "${stat##*) }" | cut -d ' ' -f 20) / 100))
    if [ "$age" -gt "$2" ]; then return; fi
    section kills; dmesg | grep -F oom-kill: | tail -n 50
    section exits
    if [ -n "$1" ]; then
        journalctl -q -b -o cat -n 3000 -u "$1" --since "-$((age + $3))s" --until "-$((age > 2 ? age - 2 : 0))s" |
            grep -E "result 'oom-kill'|systemd-oomd killed|runtime: out of memory|: (Deactivated successfully|Succeeded)" |
            tail -n 1
    fi
}

# A member in a container may have a network of its own.
in_network() {
    own=$(readlink /proc/self/ns/net)
    if [ "$(readlink "/proc/$pid/ns/net" || echo "$own")" = "$own" ]; then "$@"; else nsenter -t "$pid" -n "$@"; fi
}

# From the two lines of `ss -ti`: the client's address and port, bytes queued, sent and received, and packets.
socket_rows() {
    awk '
        function counter(name) { return match($0, name) ? substr($0, RSTART + length(name)) + 0 : 0 }
        /^[ \t]/ {
            printf "%s %.0f %.0f %.0f\n", client, counter("bytes_acked:"), counter("bytes_received:"), counter("data_segs_in:")
            next
        }
        NF > 2 { client = $NF " " $(NF - 2) }
    '
}

# FILTER SECONDS. A short connection is rarely in the table, so those that end are recorded for some time.
# ss would lose its buffered output when it is killed.
probe_closed_sockets() {
    section closed; in_network timeout "$2" stdbuf -oL ss -E -tni "$1" | socket_rows
}

# FILTER
probe_sockets() {
    section listing; { in_network ss -tn state closing "$1" > /dev/null; } 2>&1 && echo works
    section sockets; in_network ss -tni state established "$1" | socket_rows
}

# FILTER. etcd's JSON gateway is a client of the member itself.
probe_own_sockets() {
    section own
    { ls -ln "/proc/$pid/fd"; in_network ss -tne state established "$1"; } | awk '
        /socket:\[/ { gsub(/[^0-9]/, "", $NF); own["ino:" $NF] = 1; next }
        { for (at = 5; at <= NF; at++) if ($at in own) print $3 }
    '
}

probe_cost() { section cost; times; }

# URL
fetch_page() {
    date +%s
    if command -v curl > /dev/null; then
        in_network curl -q -fsS -m 5 --noproxy '*' "$1"
    elif command -v wget > /dev/null; then
        in_network env http_proxy= wget -q -T 5 -O - "$1"
    else
        echo 'neither curl nor wget is installed' >&2
        return 1
    fi
}

# DATA-DIR
probe_embedding() {
    for name in $(grep -lE '^(k3s|etcd)' /proc/[0-9]*/comm); do
        process=${name%/comm}
        if ls -ln "$process/fd" | awk -v db="$(readlink -f "$1")/member/snap/db" '$NF == db { found = 1 } END { exit !found }'; then
            section pid; echo "${process#/proc/}"
            section unit; sed -n 's|.*/\([^/]*\.service\)$|\1|p' "$process/cgroup" | head -n 1
        fi
    done
    section config; cat "$1/config"
}

# MEMBER-DIR WAL-DIR. Prints something if the newest snapshot or the WAL after it may have a key of the v2 API.
find_v2_traces() {
    find_v2_in_snapshot "$1"
    case $(grep --version 2>&1) in *'(GNU grep)'*) reads_nul=yes ;; *) reads_nul='' ;; esac
    for path in "$2"/*.wal; do
        if [ -n "$newest" ] && [ -n "$(find "$newest" -newer "$path")" ]; then continue; fi
        # Twenty times as fast as the portable search, which most segments then do not need. Without -z, the zeros at
        # its end would be one long line. In older releases, a dot does not match a newline.
        pattern="(PUT|POST)$(printf '\032')(.|[[:space:]]){1,2}/[12]/"
        if [ -n "$reads_nul" ] && { grep -qazE "$pattern" "$path"; [ $? = 1 ]; }; then continue; fi
        # The length of a path of ten bytes is a newline. Without -s, each preallocated zero would be a line to match.
        if tr -s '\n\000' ' \n' < "$path" | grep -lE "(PUT|POST)$(printf '\032').{1,2}/[12]/"; then return; fi
    done
}

# MEMBER-DIR. Sets `newest` to its newest raft snapshot, and prints that if it has a key of the v2 API
find_v2_in_snapshot() {
    export LC_ALL=C
    newest=''
    for path in "$1"/snap/*.snap; do
        if [ -f "$path" ]; then newest=$path; fi
    done
    if [ -n "$newest" ]; then grep -lF -e '"Path":"/1/' -e '"Path":"/2/users/' "$newest" || :; fi
}
