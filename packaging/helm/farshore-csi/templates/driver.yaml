apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: { name: {{ quote .Values.name }} }
spec:
  # An attachment is the token with which one node mounts one claim.
  attachRequired: true
  # Otherwise the kubelet would change the owner of every file at each start of a pod.
  fsGroupPolicy: None
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: { name: {{ quote .Release.Name }} }
provisioner: {{ quote .Values.name }}
allowVolumeExpansion: true
