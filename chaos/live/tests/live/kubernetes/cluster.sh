#!/usr/bin/env bash
# Runs a command beside a cluster of Kubernetes with one node. Both have namespaces and control groups of their own, and end together.
#
#   cluster.sh DIRECTORY COMMAND...
#
# The node is `one`, with the address 10.88.0.1. $KUBECONFIG is an administrator's. The logs are in DIRECTORY/logs.
set -euo pipefail
directory=$(realpath "$1")
node=10.88.0.1 service=10.96.0.1

# The control groups that are mounted, each as its mount point, its type and its options.
hierarchies() { awk '$3 ~ /^cgroup2?$/ { print $2, $3, $4 }' /proc/self/mounts; }

outside() {
  local point type options own
  groups=()
  trap 'for group in "${groups[@]}"; do for _ in $(seq 50); do find "$group" -depth -type d -delete 2>/dev/null && break; sleep 0.2; done; done' EXIT
  while read -r point type options; do
    own=$(awk -F: -v options=",$options," -v type="$type" '(type == "cgroup2" ? $2 == "" : $2 != "" && index(options, "," $2 ",")) { print $3 }' /proc/self/cgroup)
    groups+=("$point$own/farshore-kubernetes-$$")
    mkdir "${groups[-1]}"
    if [ "$type" = cgroup ] && [[ $options == *cpuset* ]]; then
      for setting in cpuset.cpus cpuset.mems; do cat "$point$own/$setting" >"${groups[-1]}/$setting"; done
    fi
  done < <(hierarchies)
  (
    for group in "${groups[@]}"; do echo $BASHPID >"$group/cgroup.procs"; done
    IS_INSIDE=yes exec unshare --net --mount --pid --cgroup --uts --ipc --fork --mount-proc --kill-child bash "$0" "$@"
  )
}

# Hides what the node would change of the machine.
isolate() {
  local mounted point type options setting
  mounted=$(hierarchies)
  umount --recursive --lazy /sys/fs/cgroup
  grep -q '^/sys/fs/cgroup ' <<<"$mounted" || mount -t tmpfs cgroups /sys/fs/cgroup
  while read -r point type options; do mkdir -p "$point" && mount -t "$type" -o "$options" "$type" "$point"; done <<<"$mounted"
  for point in /var/lib /var/log /var/cache; do mkdir -p "machine$point" && mount --bind "machine$point" $point; done
  mount -t tmpfs run /run
  # The kubelet insists on these settings of the kernel.
  for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    echo "${setting#*=}" >"/run/${setting##*/}"
    [ ! -e "/proc/sys/${setting%=*}" ] || mount --bind -o ro "/run/${setting##*/}" "/proc/sys/${setting%=*}"
  done
  mount --make-rshared /
  hostname one
  ip link set lo up
  # Pods reach the API at the first address of the services. This machine has it, so the cluster needs no proxy.
  ip address add $service/32 dev lo
  ip link add pods address 02:00:00:00:00:01 type bridge
  ip address add $node/16 dev pods
  ip link set pods up
}

# kubeconfig USER
kubeconfig() {
  cat >"$1.yaml" <<END
apiVersion: v1
kind: Config
current-context: it
clusters: [{ name: it, cluster: { server: "https://$node", certificate-authority: "$directory/ca.pem" } }]
users: [{ name: it, user: { token: "$1-$password" } }]
contexts: [{ name: it, context: { cluster: it, user: it } }]
END
}

configure() {
  password=$(openssl rand -hex 16)
  openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=authority -out ca.pem -keyout ca.key 2>/dev/null
  openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=api -addext "subjectAltName=IP:$node,IP:$service" -addext basicConstraints=CA:FALSE \
    -CA ca.pem -CAkey ca.key -out api.pem -keyout api.key 2>/dev/null
  printf '%s\n' "admin-$password,admin,1,system:masters" "node-$password,system:node:one,2,system:nodes" >users.csv
  kubeconfig admin
  kubeconfig node
  mkdir cni
  cat >cni/pods.conflist <<END
{ "cniVersion": "1.0.0", "name": "pods", "plugins": [{ "type": "bridge", "bridge": "pods",
  "ipam": { "type": "host-local", "subnet": "10.88.0.0/16", "gateway": "$node", "routes": [{ "dst": "0.0.0.0/0" }] } }] }
END
  cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "images.test/pause:1"
restrict_oom_score_adj = true
disable_apparmor = true
cni = { bin_dir = "$FARSHORE_TOOLS/runtime/usr/lib/cni", conf_dir = "$directory/cni" }
END
  cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: { anonymous: { enabled: true }, webhook: { enabled: false } }
authorization: { mode: AlwaysAllow }
evictionHard: { nodefs.available: 1Mi }
imageGCHighThresholdPercent: 100
failSwapOn: false
makeIPTablesUtilChains: false
cpuCFSQuota: false
oomScoreAdj: 0
resolvConf: ""
syncFrequency: 5s
volumePluginDir: /var/lib/kubelet/volumeplugins
END
}

# daemon COMMAND...
daemon() { "$@" >"logs/${1##*/}.log" 2>&1 </dev/null & }

# until_it_works COMMAND...
until_it_works() {
  local end=$((SECONDS + 180))
  until "$@" >logs/wait.log 2>&1; do
    [ $SECONDS -lt $end ] || { echo "waited in vain for: $*" && tail -n 20 logs/* && exit 1; }
    sleep 0.5
  done
}

start() {
  export KUBECONFIG=$directory/admin.yaml HOME=$directory
  daemon containerd --config containerd.toml
  daemon etcd --data-dir etcd --unsafe-no-fsync
  daemon kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $node --secure-port 443 --service-cluster-ip-range $service/24 \
    --tls-cert-file api.pem --tls-private-key-file api.key --token-auth-file users.csv --authorization-mode Node,RBAC --allow-privileged \
    --service-account-issuer https://api --service-account-key-file api.key --service-account-signing-key-file api.key \
    --kubelet-preferred-address-types InternalIP
  until_it_works ctr version
  until_it_works kubectl get --raw /readyz
  daemon kube-controller-manager --kubeconfig admin.yaml --leader-elect=false --secure-port 0 --root-ca-file ca.pem \
    --service-account-private-key-file api.key --flex-volume-plugin-dir /var/lib/kubelet/volumeplugins
  daemon kube-scheduler --kubeconfig admin.yaml --leader-elect=false --secure-port 0
  daemon kubelet --config kubelet.yaml --kubeconfig node.yaml --node-ip $node
  until_it_works kubectl wait --for condition=Ready node/one --timeout 1s
  until_it_works kubectl get serviceaccount default
}

if [ -z "${IS_INSIDE:-}" ]; then
  outside "$@"
else
  cd "$directory"
  mkdir -p logs
  unset "${!http_@}" "${!https_@}" "${!HTTP_@}" "${!HTTPS_@}" ALL_PROXY all_proxy
  export PATH=$FARSHORE_TOOLS/cluster/bin:$FARSHORE_TOOLS/runtime/usr/bin:$FARSHORE_TOOLS/runtime/usr/sbin:$PATH
  isolate
  configure
  start
  # This shell is the first process, and collects those that have ended.
  "${@:2}" &
  wait $!
fi
