# Like the Bitnami chart before version 11: a start script, variables, user 1001, and a hook that removes the member.
apiVersion: v1
kind: Service
metadata: {name: etcd-headless}
spec: {clusterIP: None, publishNotReadyAddresses: true, selector: {app: etcd}, ports: [{name: client, port: 2379}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: etcd}
spec:
  serviceName: etcd-headless
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: etcd}}
  template:
    metadata: {labels: {app: etcd}}
    spec:
      securityContext: {fsGroup: 1001}
      containers:
      - name: etcd
        image: localhost/hooked:1
        securityContext: {runAsUser: 1001, runAsNonRoot: true, allowPrivilegeEscalation: false}
        env:
        - {name: ETCD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: NS, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
        - {name: DOMAIN, value: etcd-headless.$(NS).svc.cluster.local}
        - {name: ETCD_DATA_DIR, value: /bitnami/etcd/data}
        - {name: ETCD_ADVERTISE_CLIENT_URLS, value: "http://$(ETCD_NAME).$(DOMAIN):2379,http://etcd.$(NS).svc.cluster.local:2379"}
        - {name: ETCD_LISTEN_CLIENT_URLS, value: "http://0.0.0.0:2379"}
        - {name: ETCD_INITIAL_ADVERTISE_PEER_URLS, value: "http://$(ETCD_NAME).$(DOMAIN):2380"}
        - {name: ETCD_LISTEN_PEER_URLS, value: "http://0.0.0.0:2380"}
        - {name: ETCD_INITIAL_CLUSTER_STATE, value: new}
        - {name: ETCD_INITIAL_CLUSTER, value: "etcd-0=http://etcd-0.$(DOMAIN):2380,etcd-1=http://etcd-1.$(DOMAIN):2380,etcd-2=http://etcd-2.$(DOMAIN):2380"}
        livenessProbe: {exec: {command: [etcdctl, endpoint, health]}, initialDelaySeconds: 60, periodSeconds: 30, timeoutSeconds: 10, failureThreshold: 5}
        lifecycle: {preStop: {exec: {command: [/usr/local/bin/prestop]}}}
        volumeMounts: [{name: data, mountPath: /bitnami/etcd}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
