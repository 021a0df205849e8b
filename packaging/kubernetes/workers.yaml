# Clients that copy blocks between the regions' buckets. They keep nothing, so there may be any number of them.
apiVersion: apps/v1
kind: Deployment
metadata: { name: farshore-worker }
spec:
  replicas: 2
  selector: { matchLabels: { app: farshore-worker } }
  template:
    metadata:
      labels: { app: farshore-worker }
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "7600" }
    spec:
      securityContext: { runAsNonRoot: true, runAsUser: 65532, fsGroup: 65532, seccompProfile: { type: RuntimeDefault } }
      containers:
        - name: worker
          image: farshore
          args: [worker, files, --region, virginia, --token, /etc/farshore/files.token, --metrics, "0.0.0.0:7600"]
          ports: [{ name: metrics, containerPort: 7600 }]
          resources: { requests: { cpu: 500m, memory: 1Gi } }
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          volumeMounts: [{ name: token, mountPath: /etc/farshore, readOnly: true }]
      volumes: [{ name: token, secret: { secretName: farshore-worker, defaultMode: 288 } }]
