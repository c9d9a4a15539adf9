# Three Hawser members without TLS. See docs/reference/helm.md before you apply it.
apiVersion: v1
kind: Service
metadata:
  name: hawser
spec:
  selector: {app: hawser}
  ports:
    - {name: client, port: 2379}
---
apiVersion: v1
kind: Service
metadata:
  name: hawser-peers
spec:
  clusterIP: None
  # Members must find each other before they can be ready.
  publishNotReadyAddresses: true
  selector: {app: hawser}
  ports:
    - {name: peer, port: 2380}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: hawser
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: hawser}
---
# The peer port gives full access to the data, so only members may reach it.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: hawser
spec:
  podSelector:
    matchLabels: {app: hawser}
  ingress:
    - ports: [{port: 2379}, {port: 2381}]
    - ports: [{port: 2380}]
      from:
        - podSelector:
            matchLabels: {app: hawser}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: hawser
spec:
  serviceName: hawser-peers
  replicas: 3
  # The first member is not ready until a second one runs.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: hawser}
  template:
    metadata:
      labels: {app: hawser}
    spec:
      terminationGracePeriodSeconds: 45
      securityContext: {runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: hawser}
      containers:
        - name: hawser
          image: hawser:local
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - name: DOMAIN
              value: hawser-peers.$(NAMESPACE).svc
          args:
            - --name=$(POD)
            - --data-dir=/var/lib/hawser/data
            - --listen-client-urls=http://0.0.0.0:2379
            - --advertise-client-urls=http://$(POD).$(DOMAIN):2379
            - --listen-peer-urls=http://0.0.0.0:2380
            - --initial-advertise-peer-urls=http://$(POD).$(DOMAIN):2380
            - --initial-cluster=hawser-0=http://hawser-0.$(DOMAIN):2380,hawser-1=http://hawser-1.$(DOMAIN):2380,hawser-2=http://hawser-2.$(DOMAIN):2380
            - --listen-metrics-urls=http://0.0.0.0:2381
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            timeoutSeconds: 10
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            timeoutSeconds: 10
          resources:
            requests: {cpu: 500m, memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/hawser}
            - {name: tmp, mountPath: /tmp}
      volumes:
        # Scratch space for commands such as `hawser snapshot status`.
        - {name: tmp, emptyDir: {}}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
