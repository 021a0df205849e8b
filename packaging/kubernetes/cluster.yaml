# The three nodes of one region. docs/operating/HOSTS.md says what the topology and the secret must have.
apiVersion: v1
kind: Service
metadata: { name: farshore }
spec:
  clusterIP: None
  # Nodes must find each other before their cluster works.
  publishNotReadyAddresses: true
  selector: { app: farshore-node }
  ports: [{ name: node, port: 7411 }]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: farshore-node }
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app: farshore-node } }
---
apiVersion: apps/v1
kind: StatefulSet
# Each pod runs the node that has its name, so give each region's set a name of its own.
metadata: { name: virginia }
spec:
  serviceName: farshore
  replicas: 3
  podManagementPolicy: Parallel
  # No probe can tell that a node has caught up. Delete the pods one by one, as `farshore status` allows.
  updateStrategy: { type: OnDelete }
  selector: { matchLabels: { app: farshore-node } }
  template:
    metadata:
      labels: { app: farshore-node }
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "7511" }
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - { topologyKey: kubernetes.io/hostname, labelSelector: { matchLabels: { app: farshore-node } } }
      containers:
        - name: node
          image: farshore
          args: [node, run, $(NODE), --topology, /etc/farshore/topology.toml, --dir, /var/lib/farshore/world]
          env: [{ name: NODE, valueFrom: { fieldRef: { fieldPath: metadata.name } } }]
          ports: [{ name: node, containerPort: 7411 }, { name: metrics, containerPort: 7511 }]
          readinessProbe: { tcpSocket: { port: node } }
          resources: { requests: { cpu: "1", memory: 2Gi } }
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          volumeMounts:
            - { name: settings, mountPath: /etc/farshore, readOnly: true }
            - { name: data, mountPath: /var/lib/farshore }
      volumes: [{ name: settings, secret: { secretName: farshore-node, defaultMode: 288 } }]
  volumeClaimTemplates:
    - metadata: { name: data }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 100Gi } } }
