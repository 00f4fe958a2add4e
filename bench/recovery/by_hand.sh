#!/bin/sh
# The procedures of etcd's operations guide, without checks and without typing: `sh by_hand.sh PROCEDURE ...`.
# The environment has ADDRESSES (of m1, m2 and m3), INITIAL_CLUSTER, DATA_DIR, and HERE, which is this machine's address
# if it is a member's host. etcdctl and etcdutl are on the PATH.
# shellcheck disable=SC2029,SC2086,SC2153
set -eu

ctl() { etcdctl --endpoints "http://${ADDRESSES%% *}:2379" --command-timeout 600s "$@"; }

# ADDRESS COMMAND
on() { if [ "$1" = "${HERE-}" ]; then sh -c "$2"; else ssh "$1" "$2"; fi; }

backup() {
    ctl snapshot save snapshot.db
    etcdutl snapshot restore snapshot.db --data-dir test
    rm -r test
}

# Replaces m3.
member() {
    address=${ADDRESSES##* }
    old=$(ctl member list | grep "$address" | cut -d , -f 1)
    until ctl member remove "$old"; do sleep 0.2; done
    until ctl member add m3 --peer-urls "http://$address:2380"; do sleep 0.2; done
    on "$address" "echo ETCD_INITIAL_CLUSTER_STATE=existing >> /etc/etcd.env; systemctl start --no-block etcd"
}

# FILE, on all hosts at once.
restore() {
    number=0 jobs=
    for address in $ADDRESSES; do
        number=$((number + 1))
        on "$address" "set -e; cat > /srv/snapshot.db; mv $DATA_DIR $DATA_DIR.old
            etcdutl snapshot restore /srv/snapshot.db --data-dir $DATA_DIR --name m$number \
                --initial-cluster $INITIAL_CLUSTER --initial-advertise-peer-urls http://$address:2380
            systemctl start --no-block etcd; rm /srv/snapshot.db" < "$1" &
        jobs="$jobs $!"
    done
    for job in $jobs; do wait "$job"; done
}

# FILE, over a cluster that serves.
replace() {
    jobs=
    for address in $ADDRESSES; do
        on "$address" "systemctl stop etcd" &
        jobs="$jobs $!"
    done
    for job in $jobs; do wait "$job"; done
    restore "$1"
}

check() {
    ctl endpoint health --cluster
    ctl endpoint status --cluster
    ctl alarm list
}

space() {
    ctl compact --physical "$(ctl endpoint status -w fields | awk '$1 == "\"Revision\"" { print $3 }')"
    ctl defrag --cluster
    ctl alarm disarm
}

# DIRECTORY of the new release, which all hosts have.
upgrade() {
    ctl snapshot save snapshot.db
    for address in $ADDRESSES; do
        on "$address" "ln -sf $1/etcd /usr/local/bin; systemctl restart etcd"
        until ctl endpoint health --cluster; do sleep 0.2; done
    done
}

# Restarts m1 with --force-new-cluster, and adds the others again.
quorum() {
    on "${ADDRESSES%% *}" "systemctl stop etcd; echo ETCD_FORCE_NEW_CLUSTER=true >> /etc/etcd.env
        systemctl start etcd; sed -i /FORCE_NEW/d /etc/etcd.env"
    number=1
    for address in ${ADDRESSES#* }; do
        number=$((number + 1))
        until added=$(ctl member add m$number --learner --peer-urls "http://$address:2380"); do sleep 0.2; done
        on "$address" "cp /etc/etcd.env /etc/etcd.env.first; cat >> /etc/etcd.env; systemctl start --no-block etcd" <<END
$(echo "$added" | grep ^ETCD_INITIAL_CLUSTER)
END
        until ctl member promote "$(echo "$added" | awk '$1 == "Member" { print $2 }')"; do sleep 0.2; done
        on "$address" "mv /etc/etcd.env.first /etc/etcd.env"
    done
}

"$@"
