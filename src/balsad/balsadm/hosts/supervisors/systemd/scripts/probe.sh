# shellcheck shell=sh disable=SC2013,SC2086,SC2154
# Asks for the unit $service, for $units, and for every unit whose files mention etcd. Needs dependents.sh.

probe_units() {
    if [ ! -d /run/systemd/system ]; then return; fi
    properties=Id,LoadState,ActiveState,MainPID,FragmentPath,DropInPaths,NeedDaemonReload,ExecStart,Environment
    properties=$properties,EnvironmentFiles,UnsetEnvironment,WorkingDirectory,RootDirectory,BindPaths,User,Type
    section systemd; systemctl show-environment | grep ^ETCD_
    for directory in /etc/systemd/system /run/systemd/system /run/systemd/generator /run/systemd/transient \
        /usr/local/lib/systemd/system /usr/lib/systemd/system /lib/systemd/system; do
        set -- "$@" $directory/*.service $directory/*.service.d/*.conf $directory/*.wants/*@*.service
    done
    for name in $(grep -l -i -e etcd -e balsad "$@" | sed 's,\.d/[^/]*$,,; s,.*/,,' | grep -v '@\.') \
        $(systemctl list-units --all --plain --no-legend '*etcd*@*.service' | grep -o '[^ ]*@[^ ]*\.service'); do
        units="$units $name"
    done
    for name in $(printf '%s\n' "$service" $units | sort -u); do
        report=$(systemctl show -p "$properties" -- "$name") || section denied /run/systemd/private
        case "$name $report" in "$service "* | *etcd* | *ETCD_* | *balsad*) ;; *) continue ;; esac
        id=$(printf '%s\n' "$report" | sed -n 's/^Id=//p')
        # An inactive unit is loaded for each request. Under an alias, such as Debian's etcd2, %p has another value.
        if [ "$id" != "$name" ]; then report=$(systemctl show -p "$properties" -- "$id"); fi
        section unit "$name"; printf '%s\n' "$report"
        section dependents "$name"; active_dependents "$name"
        printf '%s\n' "$report" | while IFS='=' read -r property value; do
            case $property in
                FragmentPath | DropInPaths) show $value ;;
                EnvironmentFile*) value=${value% (ignore_errors=*}; (IFS=; show $value) ;;
                ExecStart)
                    value=${value#*path=}; value=${value%% ;*}; section script "$name"
                    if [ "$(head -c 2 "$value")" = '#!' ]; then head -c 65536 "$value"; fi ;;
            esac
        done
    done
}
