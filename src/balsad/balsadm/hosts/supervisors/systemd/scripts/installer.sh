# shellcheck shell=sh
# What a new unit would meet on a host.

overriding_drop_ins() {
    grep -lsE '^ *(ExecStart|EnvironmentFile|User) *=|^ *Environment *=.*ETCD_' "$1"/*.conf || :
}
