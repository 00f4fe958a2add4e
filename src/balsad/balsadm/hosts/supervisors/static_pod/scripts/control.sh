# shellcheck shell=sh disable=SC2154
# Controls the static pod of $manifest. Needs persist.sh, kubelet.sh and $start_mark.
#
# The kubelet delays the start of a pod that has crashed by up to five minutes, even if its manifest was moved away
# meanwhile. A changed annotation makes it another pod.
# A kubelet that has not reached the API server since its own start, as after a reboot with a broken etcd, ends no pod
# and does not start its successor. It reads the manifests every 20 s. Restarting it leaves all containers running.
# Before it starts a pod, the kubelet deletes and creates that pod's mirror in the API server. Without etcd, each of
# these requests hangs for 34 s. If its connection is closed, the request fails at once, and the kubelet continues.

stopped_path() { directory=${manifest%/*}; printf '%s\n' "${directory%/*}/${manifest##*/}.stopped"; }
annotate() {
    awk -v mark=" $start_mark" -v value="$(date +%s)-$$" '
        $0 ~ "^ +(annotations:|balsad/started: [^ ]+)" mark "$" { next }
        { lines[++count] = $0 }
        /^[^ #]/ { inside = /^metadata: *$/; if (inside) at = count }
        inside && /^ +annotations:/ { has_key = 1; at = /^ +annotations: *$/ ? count : 0 }
        END {
            for (n = at + 1; n < count && lines[n] ~ /^ *(#|$)/; n++) continue
            indent = lines[n]; sub(/[^ ].*/, "", indent)
            outer = lines[at]; sub(/[^ ].*/, "", outer)
            if (length(indent) <= length(outer)) indent = outer "  "
            for (n = 1; n <= count; n++) {
                print lines[n]
                if (n != at) continue
                if (!has_key) { print indent "annotations:" mark; indent = indent "  " }
                print indent "balsad/started: \"" value "\"" mark
            }
            exit !at
        }' "$1"
}
# A learner fails kubeadm's startup probe, which ends it after four minutes. Only a restart could put the limit back, so
# the next start does that.
lift_start_timeout() { : > "$(stopped_path).joining" && persist "$(stopped_path).joining"; }
restore_start_timeout() { remove_durably -f "$(stopped_path).joining"; }
set_probe_limit() {
    awk -v mark="$start_mark, was" -v lifts="$(test -e "$(stopped_path).joining" && echo 1)" '
        $0 ~ "^ +failureThreshold: [0-9]+ " mark " [0-9]+$" { limit = $NF; sub(/: .*/, ": " limit) }
        /^ *[^ #]/ && match($0, /[^ ]/) <= depth { depth = 0 }
        /^ +startupProbe: *$/ { depth = match($0, /[^ ]/) }
        lifts && depth && /^ +failureThreshold: [0-9]+$/ { limit = $NF; sub(/: .*/, ": 100000 " mark " " limit) }
        { print }' "$1"
}
has_kubelet() { [ -n "$kubelet" ] && [ "$manifests" = "${manifest%/*}" ]; }
list_pods() { ls -d /var/log/pods/*etcd* 2> /dev/null || :; }
# By name, not by time: the kubelet also changes the directory of the old pod, when it removes that pod's logs.
has_new_pod() {
    for pod_logs in $(list_pods); do
        case $old_pods in *"$pod_logs"*) ;; *) return 0 ;; esac
    done
    is_open
}
close_api_connections() {
    port=$(sed -n 's|^ *server: https://.*:\([0-9][0-9]*\)/*$|\1|p' "$kubeconfig" | head -n 1)
    ss -tnp state established "( dport = :${port:-443} )" | awk '/"kubelet"/ { print $3, $4 }' |
        while read -r own peer; do ss -K -t src "$own" dst "$peer"; done
}
await_new_pod() {
    for _ in 1 2 3 4 5 6 7 8 9 10 11 12; do
        if wait_for has_new_pod 2; then return; fi
        close_api_connections > /dev/null 2>&1 || :
    done
    return 1
}
stop_pod() {
    if [ -e "$manifest" ]; then rename_durably "$manifest" "$(stopped_path)"; fi
    if [ -n "$pid" ] && has_kubelet && ! wait_for has_exited 25; then kill "$pid" || :; fi
    await_exit 'check that kubelet is running, or stop the etcd container manually'
}
start_pod() {
    stopped=$(stopped_path)
    if [ ! -e "$stopped" ] || [ -e "$manifest" ]; then return; fi
    if [ ! -L "$stopped" ] && [ -z "$(tail -c 1 "$stopped")" ] &&
        cp -p "$stopped" "$stopped.new" && set_probe_limit "$stopped" | annotate - > "$stopped.new"; then
        rename_durably "$stopped.new" "$stopped"
    fi
    rm -f "$stopped.new"
    old_pods=$(list_pods)
    make_directory "${manifest%/*}"
    rename_durably "$stopped" "$manifest"
    if grep -q " $start_mark\$" "$manifest" && has_kubelet; then
        kubeconfig=$(kubelet_flag kubeconfig)
        await_new_pod || { { systemctl try-restart kubelet || rc-service kubelet restart; } && await_new_pod; } || :
    fi
}
stop_etcd() { stop_pod; }
start_etcd() { start_pod; }
