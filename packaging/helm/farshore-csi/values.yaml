# docs/access/KUBERNETES.md explains the installation.

# The volume that has the claims, and the driver's name. Each volume needs a release with a name of its own.
volume: files
name: csi.farshore
# The image of packaging/Containerfile.
image: farshore
# Where the images of the Kubernetes project's csi-provisioner and its kin lie. There is no default.
sidecars: ""
# Each region of the volume that has nodes of this cluster, with the value that those have in the label below.
regions: {}
regionLabel: topology.kubernetes.io/region
# The one of these regions that also has the nodes with another value, or without the label. If it is empty, pods on those cannot mount a claim.
defaultRegion: ""
# The secret with topology.toml, the files that it names, operator.token, client.pem and client.key.
secret: farshore-csi
# A secret with the list `import-credentials` and the files that it names, if pods read imported files.
importSecret: ""
# For each region, the file in that first secret with credentials that can only read its bucket. Claims that are only read get them.
readOnlyKeys: {}
# Further arguments of the controller, such as --keys.
controllerArguments: []
# The workers in each of the regions, which copy the blocks between the buckets.
workers: 1
# Options of all mounts, and a directory on each node for their cache.
mountOptions: [cache-size=10GiB]
cacheDirectory: /var/cache/farshore
kubeletDirectory: /var/lib/kubelet
# Snapshots need the cluster's VolumeSnapshot resources, and their controller.
snapshots: true
# With File, the kubelet gives a claim's files to the fsGroup of a pod. It visits all of them at each start of a pod, unless that has
# fsGroupChangePolicy: OnRootMismatch.
fsGroupPolicy: None
# GKE allows this class only in a namespace that has a ResourceQuota for it. There, set `quota` to true, or name another class.
priorityClassName: system-node-critical
quota: false
# Set this on nodes that enforce SELinux. The registrar then runs with the type that may reach the driver's socket.
seLinux: false
