# shellcheck shell=sh disable=SC2086
# Prints the active units that stop with the unit $1.
# A stop records them on the host, so that any later command that starts the unit starts them too.

active_dependents() {
    seen=" $1 " queue=$1
    while [ -n "$queue" ]; do
        next=$(systemctl show -p RequiredBy -p RequisiteOf -p BoundBy -p ConsistsOf -p PropagatesStopTo -- $queue)
        queue=''
        for other in $next; do
            other=${other#*=}
            case "$seen " in *" $other "*) continue ;; esac
            seen="$seen$other " queue="$queue $other"
            case $(systemctl show -p ActiveState -p Type -- "$other" | sort | tr '\n' ' ') in
                *=activating*=oneshot*) ;;
                *=active\ * | *=activating* | *=reloading*) printf '%s\n' "$other" ;;
            esac
        done
    done
    if [ -e "/run/balsadm/$1" ] && ! systemctl is-active -q -- "$1"; then cat "/run/balsadm/$1"; fi
}
