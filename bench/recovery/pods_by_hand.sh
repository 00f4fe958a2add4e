#!/bin/sh
# Repairs of a StatefulSet with kubectl, without checks and without typing: `sh pods_by_hand.sh PROCEDURE ...`.
# The environment has NAMESPACE and HELPER_IMAGE, which has a shell. kubectl, etcdctl and etcdutl are on the PATH.
# shellcheck disable=SC2086
set -eu

kube() { kubectl -n "$NAMESPACE" "$@"; }
peer_url() { echo "http://$1.etcd:2380"; }
ctl() { etcdctl --endpoints "$endpoint" --command-timeout 600s "$@"; }

forward() {
    kubectl -n "$NAMESPACE" port-forward etcd-0 :2379 > forward.log &
    trap 'kill $forwarder 2> /dev/null || :' EXIT
    forwarder=$!
    until endpoint=$(grep -om 1 '127.0.0.1:[0-9]*' forward.log); do sleep 0.1; done
}

# FILE. It needs no quorum.
save() {
    forward
    ctl snapshot save "$1"
}

backup() {
    save snapshot.db
    etcdutl snapshot restore snapshot.db --data-dir test
    rm -r test
}

# Replaces etcd-2.
member() {
    forward
    old=$(ctl member list | grep etcd-2 | cut -d , -f 1)
    until ctl member remove "$old"; do sleep 0.2; done
    until ctl member add etcd-2 --peer-urls "$(peer_url etcd-2)"; do sleep 0.2; done
    kube delete pvc/data-etcd-2 pod/etcd-2
}

# MEMBER FILE IMAGE. etcd's image has no shell, so other containers receive the file and move the directories.
restore_volume() {
    kube create -f - << END
apiVersion: v1
kind: Pod
metadata: {name: restore-$1, labels: {app: restore}}
spec:
  restartPolicy: Never
  volumes: [{name: data, persistentVolumeClaim: {claimName: data-$1}}]
  initContainers:
  - name: receive
    image: $HELPER_IMAGE
    command: [sh, -c, 'until [ -e /data/snapshot.db ]; do sleep 0.2; done']
    volumeMounts: &mounts [{name: data, mountPath: /data}]
  - name: restore
    image: $3
    command: [/usr/local/bin/etcdutl, snapshot, restore, /data/snapshot.db, --data-dir=/data/new, --name=$1,
      --initial-advertise-peer-urls=$(peer_url $1),
      "--initial-cluster=etcd-0=$(peer_url etcd-0),etcd-1=$(peer_url etcd-1),etcd-2=$(peer_url etcd-2)"]
    volumeMounts: *mounts
  containers:
  - name: move
    image: $HELPER_IMAGE
    command: [sh, -ec, 'cd /data; mv member member.old; mv wal wal.old; mv new/member/wal new/member .; rm -r new snapshot.db']
    volumeMounts: *mounts
END
    kube wait "pod/restore-$1" --for 'jsonpath={.status.initContainerStatuses[0].started}=true' --timeout 600s
    kube exec -i "restore-$1" -c receive -- sh -c 'cat > /data/part; (sleep 0.2; mv /data/part /data/snapshot.db) > /dev/null 2>&1 &' < "$2"
    kube wait "pod/restore-$1" --for 'jsonpath={.status.phase}=Succeeded' --timeout 600s
}

# FILE, on all volumes at once.
restore() {
    image=$(kube get statefulset/etcd -o 'jsonpath={.spec.template.spec.containers[0].image}')
    kube scale statefulset/etcd --replicas 0
    kube wait pods -l app=etcd --for delete --timeout 600s
    jobs=
    for name in etcd-0 etcd-1 etcd-2; do
        restore_volume "$name" "$1" "$image" &
        jobs="$jobs $!"
    done
    for job in $jobs; do wait "$job"; done
    kube scale statefulset/etcd --replicas 3
    kube delete pod restore-etcd-0 restore-etcd-1 restore-etcd-2
}

# From etcd-0.
quorum() {
    save survivor.db
    restore survivor.db
}

"$@"
