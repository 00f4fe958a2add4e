# Like kamaji-etcd: TLS, OrderedReady, no readiness probe, and no DNS name while a pod is not ready.
apiVersion: v1
kind: Service
metadata: {name: etcd}
spec: {clusterIP: None, selector: {app: etcd}, ports: [{name: client, port: 2379}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: etcd}
spec:
  serviceName: etcd
  replicas: 3
  selector: {matchLabels: {app: etcd}}
  template:
    metadata: {labels: {app: etcd}}
    spec:
      volumes: [{name: certs, secret: {secretName: certs}}]
      containers:
      - name: etcd
        image: localhost/etcd:@3.6@
        env:
        - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: NS, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
        command:
        - etcd
        - --name=$(POD)
        - --data-dir=/var/run/etcd
        - --listen-peer-urls=https://0.0.0.0:2380
        - --listen-client-urls=https://0.0.0.0:2379
        - --listen-metrics-urls=http://0.0.0.0:2381
        - --advertise-client-urls=https://$(POD).etcd.$(NS).svc.cluster.local:2379
        - --initial-advertise-peer-urls=https://$(POD).etcd.$(NS).svc.cluster.local:2380
        - --initial-cluster-state=new
        - --initial-cluster-token=tls
        - --initial-cluster=etcd-0=https://etcd-0.etcd.$(NS).svc.cluster.local:2380,etcd-1=https://etcd-1.etcd.$(NS).svc.cluster.local:2380,etcd-2=https://etcd-2.etcd.$(NS).svc.cluster.local:2380
        - --client-cert-auth
        - --peer-client-cert-auth
        - --trusted-ca-file=/pki/ca.crt
        - --cert-file=/pki/member.crt
        - --key-file=/pki/member.key
        - --peer-trusted-ca-file=/pki/ca.crt
        - --peer-cert-file=/pki/member.crt
        - --peer-key-file=/pki/member.key
        livenessProbe: {httpGet: {path: /livez, port: 2381}, initialDelaySeconds: 10, periodSeconds: 10, timeoutSeconds: 15}
        volumeMounts: [{name: data, mountPath: /var/run/etcd}, {name: certs, mountPath: /pki}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
