# A cluster of etcd as other charts run it. moves.py fills in the gaps.
apiVersion: v1
kind: Service
metadata: {name: etcd}
spec: {clusterIP: None, publishNotReadyAddresses: true, selector: {app: etcd}, ports: [{port: 2380}]}
---
apiVersion: v1
kind: Service
metadata: {name: clients}
spec: {selector: {serves: clients}, ports: [{port: 2379}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: etcd}
spec:
  replicas: %(size)s
  serviceName: etcd
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: etcd}}
  template:
    metadata: {labels: {app: etcd, serves: clients}}
    spec:
      securityContext: {runAsUser: 1001, fsGroup: 1001, runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      volumes: [{name: tls, secret: {secretName: etcd}}]
      containers:
        - name: etcd
          image: localhost/etcd:test
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          env: [{name: NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
          volumeMounts: [{name: tls, mountPath: /tls}, {name: data, mountPath: /data}]
          readinessProbe: {httpGet: {path: /readyz, port: 2381}, periodSeconds: 2, timeoutSeconds: 3}
          resources: {requests: {cpu: 20m}}
          command:
            - etcd
            - --name=$(NAME)
            - --data-dir=/data/etcd
            - --bcrypt-cost=4
            - --initial-cluster=%(members)s
            - --listen-client-urls=https://0.0.0.0:2379
            - --listen-peer-urls=https://0.0.0.0:2380
            - --listen-metrics-urls=http://0.0.0.0:2381
            - --advertise-client-urls=https://$(NAME).etcd.%(zone)s:2379
            - --initial-advertise-peer-urls=https://$(NAME).etcd.%(zone)s:2380
            - --cert-file=/tls/tls.crt
            - --key-file=/tls/tls.key
            - --trusted-ca-file=/tls/ca.crt
            - --peer-cert-file=/tls/tls.crt
            - --peer-key-file=/tls/tls.key
            - --peer-trusted-ca-file=/tls/ca.crt
            - --peer-client-cert-auth
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
