# Like the manifest in the etcd manual: flags, a separate WAL directory, and the data dir as the mount point.
apiVersion: v1
kind: Service
metadata: {name: etcd}
spec: {clusterIP: None, publishNotReadyAddresses: true, selector: {app: etcd}, ports: [{name: client, port: 2379}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: etcd}
spec:
  serviceName: etcd
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: etcd}}
  template:
    metadata: {labels: {app: etcd}}
    spec:
      containers:
      - name: etcd
        image: localhost/etcd:@3.5@
        env: [{name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
        command: [/usr/local/bin/etcd]
        args:
        - --name=$(POD)
        - --data-dir=/data
        - --wal-dir=/data/wal
        - --listen-peer-urls=http://0.0.0.0:2380
        - --listen-client-urls=http://0.0.0.0:2379
        - --listen-metrics-urls=http://0.0.0.0:8080
        - --advertise-client-urls=http://$(POD).etcd:2379
        - --initial-advertise-peer-urls=http://$(POD).etcd:2380
        - --initial-cluster-state=new
        - --initial-cluster-token=plain
        - --initial-cluster=etcd-0=http://etcd-0.etcd:2380,etcd-1=http://etcd-1.etcd:2380,etcd-2=http://etcd-2.etcd:2380
        readinessProbe: {httpGet: {path: /readyz, port: 8080}, periodSeconds: 5, timeoutSeconds: 5, failureThreshold: 30}
        livenessProbe: {httpGet: {path: /livez, port: 8080}, initialDelaySeconds: 15, periodSeconds: 10, timeoutSeconds: 5}
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
