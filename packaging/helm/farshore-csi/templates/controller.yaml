{{- $name := printf "%s-controller" .Release.Name -}}
{{- $sidecars := dict "provisioner" "v5.2.0" "attacher" "v4.8.0" "resizer" "v1.13.1" -}}
{{- if .Values.snapshots }}{{ $_ := set $sidecars "snapshotter" "v8.2.0" }}{{ end -}}
apiVersion: apps/v1
kind: Deployment
metadata: { name: {{ $name }} }
spec:
  # Mounts do not need the controller, so one suffices, and no election is needed.
  replicas: 1
  strategy: { type: Recreate }
  selector: { matchLabels: { app: {{ $name }} } }
  template:
    metadata:
      labels: { app: {{ $name }} }
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "7600" }
    spec:
      serviceAccountName: {{ $name }}
      securityContext: { runAsNonRoot: true, runAsUser: 65532, fsGroup: 65532, seccompProfile: { type: RuntimeDefault } }
      containers:
        - name: driver
          image: {{ quote .Values.image }}
          args:
            - csi
            - {{ quote .Values.volume }}
            - /run/csi/csi.sock
            - --controller
            - --name={{ .Values.name }}
            - --topology=/etc/farshore/topology.toml
            - --token=/etc/farshore/operator.token
            - --certificate=/etc/farshore/client.pem
            - --key=/etc/farshore/client.key
            - --node-secret={{ .Release.Name }}-nodes
            {{- range $region, $file := .Values.readOnlyKeys }}
            - --read-only-keys={{ $region }}=/etc/farshore/{{ $file }}
            {{- end }}
            - --dir=/run/csi/data
            - --metrics=0.0.0.0:7600
            {{- range .Values.controllerArguments }}
            - {{ quote . }}
            {{- end }}
          ports: [{ name: metrics, containerPort: 7600 }]
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          volumeMounts: [{ name: socket, mountPath: /run/csi }, { name: secret, mountPath: /etc/farshore, readOnly: true }]
        {{- range $sidecar, $version := $sidecars }}
        - name: {{ $sidecar }}
          image: {{ required "set sidecars to where the images of csi-provisioner and its kin lie" $.Values.sidecars }}/csi-{{ $sidecar }}:{{ $version }}
          args: [--csi-address=/run/csi/csi.sock, --timeout=2m]
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          volumeMounts: [{ name: socket, mountPath: /run/csi }]
        {{- end }}
      volumes:
        - { name: socket, emptyDir: { medium: Memory } }
        - { name: secret, secret: { secretName: {{ quote .Values.secret }}, defaultMode: 288 } }
