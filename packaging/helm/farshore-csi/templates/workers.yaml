{{- range $region, $label := .Values.regions }}
{{- $name := printf "%s-worker-%s" $.Release.Name $region }}
---
apiVersion: apps/v1
kind: Deployment
metadata: { name: {{ $name }} }
spec:
  # The mounts of claims copy no blocks between the regions.
  replicas: {{ $.Values.workers }}
  selector: { matchLabels: { app: {{ $name }} } }
  template:
    metadata:
      labels: { app: {{ $name }} }
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "7600" }
    spec:
      {{- include "farshore.placement" (list $.Values $region) }}
      automountServiceAccountToken: false
      securityContext: { runAsNonRoot: true, runAsUser: 65532, fsGroup: 65532, seccompProfile: { type: RuntimeDefault } }
      containers:
        - name: worker
          image: {{ quote $.Values.image }}
          args:
            - worker
            - {{ quote $.Values.volume }}
            - --region={{ $region }}
            - --topology=/etc/farshore/topology.toml
            - --token=/etc/farshore/operator.token
            - --metrics=0.0.0.0:7600
          ports: [{ name: metrics, containerPort: 7600 }]
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          volumeMounts: [{ name: secret, mountPath: /etc/farshore, readOnly: true }]
      volumes: [{ name: secret, secret: { secretName: {{ quote $.Values.secret }}, defaultMode: 288 } }]
{{- end }}
