# shellcheck shell=sh disable=SC2010
# The servers that run on a host, according to /proc.

# PROC. Sets $units to the units in which the processes run.
# Only etcd's variables are transferred, because the others may hold secrets.
probe_processes() {
    proc=$1
    units=''
    for process in $(cd "$proc" && grep -l -e etcd -e balsad [0-9]*/cmdline); do
        pid=${process%/*}; process=$proc/$pid
        name=''; read -r name < "$process/comm"
        case $name in etcdctl | etcdutl | balsadm) continue ;; '' | etcd* | balsad* | python*) ;; *) continue ;; esac
        section cmdline "$pid"; cat "$process/cmdline"
        if is_denied "$process/environ"; then section denied "$process/environ"; fi
        section environ "$pid"; tr '\0\n' '\n\1' < "$process/environ" | grep -a ^ETCD_
        section owner "$pid"; awk '/^Uid:/ { user = $3 } /^Gid:/ { print user ":" $3 }' "$process/status"
        section cwd "$pid"; readlink "$process/cwd"
        section fd "$pid"; ls -ln "$process/fd" | grep '/member/snap/db$'
        section cgroup "$pid"
        while read -r line; do
            printf '%s\n' "$line"
            case $line in *.service) units="$units ${line##*/}" ;; esac
        done < "$process/cgroup"
        line=''; read -r line < "$process/cmdline"
        if [ -z "$line" ]; then section ended "$pid"; fi
    done
}

# PID PORTS. The ports are hexadecimal, and separated by `|`.
socket_states() { cat "/proc/$1"/net/tcp* 2> /dev/null | awk -v ports=":($2)\$" '$2 ~ ports { print $4 }'; }

# shellcheck disable=SC2010
count_sockets() {
    ls -l "/proc/$1/fd" 2> /dev/null | grep -c socket:
    awk '/^Max open files/ { print $4 }' "/proc/$1/limits" 2> /dev/null || :
}

# PID PORTS. Prints COUNT ADDRESS for each client with connections to these ports, in the hexadecimal form of /proc.
count_clients() {
    cat "/proc/$1"/net/tcp* 2> /dev/null | awk -v ports=":($2)\$" '
        $2 ~ ports && ($4 == "01" || $4 == "08") { sub(/:.*/, "", $3); count[$3]++ }
        END { for (address in count) print count[address], address }'
}
