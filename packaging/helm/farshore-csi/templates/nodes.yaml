{{- if not .Values.regions }}{{ fail "set regions.REGION to the value of the label that the region's nodes have" }}{{ end }}
{{- if and .Values.defaultRegion (not (hasKey .Values.regions .Values.defaultRegion)) }}{{ fail "defaultRegion must be one of regions" }}{{ end }}
{{- $kubelet := .Values.kubeletDirectory }}
{{- $plugin := printf "%s/plugins/%s" $kubelet .Values.name }}
{{- range $region, $label := .Values.regions }}
{{- range $role := list "mounter" "node" }}
{{- $name := printf "%s-%s-%s" $.Release.Name $role $region }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: { name: {{ $name }} }
spec:
  {{- if eq $role "mounter" }}
  # All mounts of a node would end with this pod. So its successor starts beside it, and is ready when it has taken them over.
  updateStrategy: { type: RollingUpdate, rollingUpdate: { maxSurge: 100%, maxUnavailable: 0 } }
  {{- end }}
  selector: { matchLabels: { app: {{ $name }} } }
  template:
    metadata:
      labels: { app: {{ $name }} }
      {{- if eq $role "node" }}
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "7600" }
      {{- end }}
    spec:
      {{- include "farshore.placement" (list $.Values $region) }}
      tolerations: [{ operator: Exists }]
      priorityClassName: {{ quote $.Values.priorityClassName }}
      automountServiceAccountToken: false
      {{- if eq $role "mounter" }}
      # A mount must see the processes of pods, to know which of them are killed. The host's first process collects the mounts that have ended.
      hostPID: true
      # The two processes of a takeover must be in one network namespace.
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      # A mounter that is deleted stays until its mounts are taken over or unstaged, for up to a year.
      terminationGracePeriodSeconds: 31536000
      {{- end }}
      securityContext: { runAsUser: 0 }
      containers:
        - name: {{ $role }}
          image: {{ quote $.Values.image }}
          args:
            - csi
            - {{ quote $.Values.volume }}
            {{- if eq $role "mounter" }}
            - {{ $plugin }}/mounter.sock
            - --takeover=/tmp/ready
            - -o
            - {{ prepend $.Values.mountOptions "cache-dir=/cache" | join "," | quote }}
            {{- else }}
            - {{ $plugin }}/csi.sock
            - --mounter={{ $plugin }}/mounter.sock
            - --node-credentials=/etc/farshore-nodes/credentials.json
            - --metrics=0.0.0.0:7600
            {{- end }}
            - --name={{ $.Values.name }}
            - --node=$(NODE)
            - --region={{ $region }}
          {{- if eq $role "mounter" }}
          readinessProbe: { exec: { command: [test, -e, /tmp/ready] }, periodSeconds: 5 }
          {{- end }}
          env: [{ name: NODE, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }]
          securityContext: { privileged: true }
          volumeMounts:
            - { name: kubelet, mountPath: {{ quote $kubelet }}, mountPropagation: Bidirectional }
            - { name: cache, mountPath: /cache }
            {{- if eq $role "node" }}
            - { name: credentials, mountPath: /etc/farshore-nodes, readOnly: true }
            {{- end }}
            {{- if and (eq $role "mounter") $.Values.importSecret }}
            - { name: imports, mountPath: /etc/farshore, readOnly: true }
            {{- end }}
        {{- if eq $role "node" }}
        - name: registrar
          image: {{ $.Values.sidecars }}/csi-node-driver-registrar:v2.13.0
          args: [--csi-address=/csi/csi.sock, --kubelet-registration-path={{ $plugin }}/csi.sock]
          {{- if $.Values.seLinux }}
          securityContext: { seLinuxOptions: { type: spc_t } }
          {{- end }}
          volumeMounts: [{ name: plugin, mountPath: /csi }, { name: registration, mountPath: /registration }]
        {{- end }}
      volumes:
        - { name: kubelet, hostPath: { path: {{ quote $kubelet }}, type: Directory } }
        - { name: plugin, hostPath: { path: {{ quote $plugin }}, type: DirectoryOrCreate } }
        - { name: registration, hostPath: { path: "{{ $kubelet }}/plugins_registry", type: Directory } }
        - { name: cache, hostPath: { path: {{ quote $.Values.cacheDirectory }}, type: DirectoryOrCreate } }
        {{- if eq $role "node" }}
        - { name: credentials, secret: { secretName: {{ $.Release.Name }}-nodes, defaultMode: 256 } }
        {{- end }}
        {{- if and (eq $role "mounter") $.Values.importSecret }}
        - { name: imports, secret: { secretName: {{ quote $.Values.importSecret }}, defaultMode: 256 } }
        {{- end }}
{{- end }}
{{- end }}
