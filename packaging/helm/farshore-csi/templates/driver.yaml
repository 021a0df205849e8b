apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: { name: {{ quote .Values.name }} }
spec:
  # An attachment is the token with which one node mounts one claim.
  attachRequired: true
  fsGroupPolicy: {{ .Values.fsGroupPolicy }}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: { name: {{ quote .Release.Name }} }
provisioner: {{ quote .Values.name }}
allowVolumeExpansion: true
{{- if and .Values.snapshots (.Capabilities.APIVersions.Has "snapshot.storage.k8s.io/v1") }}
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata: { name: {{ quote .Release.Name }} }
driver: {{ quote .Values.name }}
deletionPolicy: Delete
{{- end }}
{{- if .Values.quota }}
---
apiVersion: v1
kind: ResourceQuota
metadata: { name: {{ quote .Release.Name }} }
spec:
  hard: { pods: 1G }
  scopeSelector:
    matchExpressions: [{ scopeName: PriorityClass, operator: In, values: [{{ quote .Values.priorityClassName }}] }]
{{- end }}
