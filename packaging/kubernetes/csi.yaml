---
# Source: farshore-csi/templates/rights.yaml
apiVersion: v1
kind: ServiceAccount
metadata: { name: farshore-controller }
---
# Source: farshore-csi/templates/rights.yaml
# The controller fills this with what the nodes need besides an attachment. Claims that are attached cannot be mounted again without it.
apiVersion: v1
kind: Secret
metadata: { name: farshore-nodes }
---
# Source: farshore-csi/templates/driver.yaml
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: { name: "farshore" }
provisioner: "csi.farshore"
allowVolumeExpansion: true

---
# Source: farshore-csi/templates/rights.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: { name: farshore-controller }
rules:
  - { apiGroups: [""], resources: [persistentvolumes], verbs: [get, list, watch, create, patch, update, delete] }
  - { apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get, list, watch, update] }
  - { apiGroups: [""], resources: [persistentvolumeclaims/status], verbs: [patch] }
  - { apiGroups: [""], resources: [nodes, pods], verbs: [get, list, watch] }
  - { apiGroups: [""], resources: [events], verbs: [list, watch, create, patch, update] }
  - { apiGroups: [storage.k8s.io], resources: [storageclasses, csinodes, volumeattributesclasses], verbs: [get, list, watch] }
  - { apiGroups: [storage.k8s.io], resources: [volumeattachments, volumeattachments/status], verbs: [get, list, watch, patch] }
  - { apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshots, volumesnapshotclasses], verbs: [get, list, watch] }
  - apiGroups: [snapshot.storage.k8s.io]
    resources: [volumesnapshotcontents, volumesnapshotcontents/status]
    verbs: [get, list, watch, patch, update]
---
# Source: farshore-csi/templates/rights.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: { name: farshore-controller }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: farshore-controller }
subjects: [{ kind: ServiceAccount, name: farshore-controller, namespace: "farshore" }]
---
# Source: farshore-csi/templates/rights.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: { name: farshore-controller }
rules: [{ apiGroups: [""], resources: [secrets], resourceNames: [farshore-nodes], verbs: [get, patch] }]
---
# Source: farshore-csi/templates/rights.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: { name: farshore-controller }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: farshore-controller }
subjects: [{ kind: ServiceAccount, name: farshore-controller, namespace: "farshore" }]

---
# Source: farshore-csi/templates/nodes.yaml
apiVersion: apps/v1
kind: DaemonSet
metadata: { name: farshore-mounter-virginia }
spec:
  # All mounts of a node would end with this pod. So its successor starts beside it, and is ready when it has taken them over.
  updateStrategy: { type: RollingUpdate, rollingUpdate: { maxSurge: 100%, maxUnavailable: 0 } }
  selector: { matchLabels: { app: farshore-mounter-virginia } }
  template:
    metadata:
      labels: { app: farshore-mounter-virginia }
    spec:
      nodeSelector: { "topology.kubernetes.io/region": "us-east-1" }
      tolerations: [{ operator: Exists }]
      priorityClassName: "system-node-critical"
      automountServiceAccountToken: false
      # A mount must see the processes of pods, to know which of them are killed. The host's first process collects the mounts that have ended.
      hostPID: true
      # The two processes of a takeover must be in one network namespace.
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      # A mounter that is deleted stays until its mounts are taken over or unstaged, for up to a year.
      terminationGracePeriodSeconds: 31536000
      securityContext: { runAsUser: 0 }
      containers:
        - name: mounter
          image: "farshore"
          args:
            - csi
            - "files"
            - /var/lib/kubelet/plugins/csi.farshore/mounter.sock
            - --takeover=/tmp/ready
            - -o
            - "cache-dir=/cache,cache-size=10GiB"
            - --name=csi.farshore
            - --node=$(NODE)
            - --region=virginia
          readinessProbe: { exec: { command: [test, -e, /tmp/ready] }, periodSeconds: 5 }
          env: [{ name: NODE, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }]
          securityContext: { privileged: true }
          volumeMounts:
            - { name: kubelet, mountPath: "/var/lib/kubelet", mountPropagation: Bidirectional }
            - { name: cache, mountPath: /cache }
      volumes:
        - { name: kubelet, hostPath: { path: "/var/lib/kubelet", type: Directory } }
        - { name: plugin, hostPath: { path: "/var/lib/kubelet/plugins/csi.farshore", type: DirectoryOrCreate } }
        - { name: registration, hostPath: { path: "/var/lib/kubelet/plugins_registry", type: Directory } }
        - { name: cache, hostPath: { path: "/var/cache/farshore", type: DirectoryOrCreate } }
---
# Source: farshore-csi/templates/nodes.yaml
apiVersion: apps/v1
kind: DaemonSet
metadata: { name: farshore-node-virginia }
spec:
  selector: { matchLabels: { app: farshore-node-virginia } }
  template:
    metadata:
      labels: { app: farshore-node-virginia }
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "7600" }
    spec:
      nodeSelector: { "topology.kubernetes.io/region": "us-east-1" }
      tolerations: [{ operator: Exists }]
      priorityClassName: "system-node-critical"
      automountServiceAccountToken: false
      securityContext: { runAsUser: 0 }
      containers:
        - name: node
          image: "farshore"
          args:
            - csi
            - "files"
            - /var/lib/kubelet/plugins/csi.farshore/csi.sock
            - --mounter=/var/lib/kubelet/plugins/csi.farshore/mounter.sock
            - --node-credentials=/etc/farshore-nodes/credentials.json
            - --metrics=0.0.0.0:7600
            - --name=csi.farshore
            - --node=$(NODE)
            - --region=virginia
          env: [{ name: NODE, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }]
          securityContext: { privileged: true }
          volumeMounts:
            - { name: kubelet, mountPath: "/var/lib/kubelet", mountPropagation: Bidirectional }
            - { name: cache, mountPath: /cache }
            - { name: credentials, mountPath: /etc/farshore-nodes, readOnly: true }
        - name: registrar
          image: SIDECARS/csi-node-driver-registrar:v2.13.0
          args: [--csi-address=/csi/csi.sock, --kubelet-registration-path=/var/lib/kubelet/plugins/csi.farshore/csi.sock]
          volumeMounts: [{ name: plugin, mountPath: /csi }, { name: registration, mountPath: /registration }]
      volumes:
        - { name: kubelet, hostPath: { path: "/var/lib/kubelet", type: Directory } }
        - { name: plugin, hostPath: { path: "/var/lib/kubelet/plugins/csi.farshore", type: DirectoryOrCreate } }
        - { name: registration, hostPath: { path: "/var/lib/kubelet/plugins_registry", type: Directory } }
        - { name: cache, hostPath: { path: "/var/cache/farshore", type: DirectoryOrCreate } }
        - { name: credentials, secret: { secretName: farshore-nodes, defaultMode: 256 } }

---
# Source: farshore-csi/templates/controller.yaml
apiVersion: apps/v1
kind: Deployment
metadata: { name: farshore-controller }
spec:
  # Mounts do not need the controller, so one suffices, and no election is needed.
  replicas: 1
  strategy: { type: Recreate }
  selector: { matchLabels: { app: farshore-controller } }
  template:
    metadata:
      labels: { app: farshore-controller }
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "7600" }
    spec:
      serviceAccountName: farshore-controller
      securityContext: { runAsNonRoot: true, runAsUser: 65532, fsGroup: 65532, seccompProfile: { type: RuntimeDefault } }
      containers:
        - name: driver
          image: "farshore"
          args:
            - csi
            - "files"
            - /run/csi/csi.sock
            - --controller
            - --name=csi.farshore
            - --topology=/etc/farshore/topology.toml
            - --token=/etc/farshore/operator.token
            - --certificate=/etc/farshore/client.pem
            - --key=/etc/farshore/client.key
            - --node-secret=farshore-nodes
            - --dir=/run/csi/data
            - --metrics=0.0.0.0:7600
          ports: [{ name: metrics, containerPort: 7600 }]
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          volumeMounts: [{ name: socket, mountPath: /run/csi }, { name: secret, mountPath: /etc/farshore, readOnly: true }]
        - name: attacher
          image: SIDECARS/csi-attacher:v4.8.0
          args: [--csi-address=/run/csi/csi.sock, --timeout=2m]
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          volumeMounts: [{ name: socket, mountPath: /run/csi }]
        - name: provisioner
          image: SIDECARS/csi-provisioner:v5.2.0
          args: [--csi-address=/run/csi/csi.sock, --timeout=2m]
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          volumeMounts: [{ name: socket, mountPath: /run/csi }]
        - name: resizer
          image: SIDECARS/csi-resizer:v1.13.1
          args: [--csi-address=/run/csi/csi.sock, --timeout=2m]
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          volumeMounts: [{ name: socket, mountPath: /run/csi }]
        - name: snapshotter
          image: SIDECARS/csi-snapshotter:v8.2.0
          args: [--csi-address=/run/csi/csi.sock, --timeout=2m]
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          volumeMounts: [{ name: socket, mountPath: /run/csi }]
      volumes:
        - { name: socket, emptyDir: { medium: Memory } }
        - { name: secret, secret: { secretName: "farshore-csi", defaultMode: 288 } }

---
# Source: farshore-csi/templates/workers.yaml
apiVersion: apps/v1
kind: Deployment
metadata: { name: farshore-worker-virginia }
spec:
  # The mounts of claims copy no blocks between the regions.
  replicas: 1
  selector: { matchLabels: { app: farshore-worker-virginia } }
  template:
    metadata:
      labels: { app: farshore-worker-virginia }
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "7600" }
    spec:
      nodeSelector: { "topology.kubernetes.io/region": "us-east-1" }
      automountServiceAccountToken: false
      securityContext: { runAsNonRoot: true, runAsUser: 65532, fsGroup: 65532, seccompProfile: { type: RuntimeDefault } }
      containers:
        - name: worker
          image: "farshore"
          args:
            - worker
            - "files"
            - --region=virginia
            - --topology=/etc/farshore/topology.toml
            - --token=/etc/farshore/operator.token
            - --metrics=0.0.0.0:7600
          ports: [{ name: metrics, containerPort: 7600 }]
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          volumeMounts: [{ name: secret, mountPath: /etc/farshore, readOnly: true }]
      volumes: [{ name: secret, secret: { secretName: "farshore-csi", defaultMode: 288 } }]

---
# Source: farshore-csi/templates/driver.yaml
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: { name: "csi.farshore" }
spec:
  # An attachment is the token with which one node mounts one claim.
  attachRequired: true
  fsGroupPolicy: None
