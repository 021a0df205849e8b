"""Follows docs/access/KUBERNETES.md in the cluster of `cluster.sh`, with a deployment on MinIO. `mod.rs` runs each class in a cluster of its own."""

import json
import os
import re
import signal
import subprocess
import sys
import time
import unittest
from pathlib import Path

import images

REPOSITORY = Path(__file__).resolve().parents[5]
SIDECARS = Path(os.environ["CSI_SIDECARS"])
NODE = "10.88.0.1"
PLUGIN = Path("/var/lib/kubelet/plugins/csi.farshore")
TOPOLOGY = f"""
format = 1
name = "cluster"

[defaults]
fencing = "operator"

[region.virginia]
nodes = [{{ name = "virginia-a", listen = "{NODE}:7411" }}]
bucket = {{ url = "s3+http://{NODE}:9000/virginia", credentials = {{ file = "virginia.keys" }} }}

[region.europe]
nodes = [{{ name = "europe-a", listen = "{NODE}:7412" }}]
bucket = {{ url = "s3+http://{NODE}:9000/europe", credentials = {{ file = "europe.keys" }} }}

[volume.files]
initial_primary = "virginia"
mirrors = {{ europe = {{ rpo_metadata = "10s", rpo_data = "60s" }} }}
"""
# It keeps one file open, so it ends if its mount is ever replaced or fails.
COUNT = "exec 3>>/claim/count; n=0; while echo $((n += 1)) >&3 && sync /claim/count; do sleep 0.3; done; exit 1"


def sh(script, stdin=None, check=True):
    done = subprocess.run(["bash", "-eo", "pipefail", "-c", script], input=stdin, capture_output=True, text=True, check=False, timeout=600)
    assert done.returncode == 0 or not check, f"{script}\n{done.stdout}{done.stderr}"
    return done.stdout + done.stderr * (not check)


def wait_for(what, look, seconds=240):
    print(time.strftime("%T"), "waits for", what, file=sys.stderr)
    end = time.monotonic() + seconds
    while not (found := look()):
        assert time.monotonic() < end, f"waited in vain for {what}\n{state()}"
        time.sleep(1)
    return found


def state():
    logs = f"tail -n 15 /var/log/pods/*/*/*.log {PLUGIN}/*.log"
    return sh(f"kubectl get pods,pvc,volumeattachments -A; kubectl events -A --types Warning | tail -n 20; {logs} | cut -c -400", check=False)


def get(what):
    return json.loads(sh(f"kubectl get {what} --output json"))


def block(mark, **words):
    """A marked block of the page, with these words for its placeholders."""
    text = re.search(f"<!-- {mark} -->\n```.*?\n(.*?)```", (REPOSITORY / "docs/access/KUBERNETES.md").read_text(), re.DOTALL)[1]
    for placeholder, word in {"REPOSITORY": "images.test", **words}.items():
        text = text.replace(placeholder, word)
    return text


def apply(document):
    sh("kubectl apply --filename -", document if isinstance(document, str) else json.dumps(document))


def write_keys(user, *files):
    for file in files:
        Path(file).write_text(f"access_key={user}\nsecret_key={user}-password\n")


def start_pod(name, claim, script="sleep 10000", read_only=False, **security):
    container = {"name": "main", "image": "images.test/pause:1", "command": ["sh", "-c", script], "volumeMounts": [{"name": "it", "mountPath": "/claim"}]}
    volume = {"name": "it", "persistentVolumeClaim": {"claimName": claim, "readOnly": read_only}}
    spec = {"containers": [container], "volumes": [volume], "restartPolicy": "Never", "terminationGracePeriodSeconds": 1}
    apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {**spec, "securityContext": {"runAsUser": 1000, **security}}})
    wait_for(f"the pod {name}", lambda: get(f"pod {name}")["status"]["phase"] == "Running")


def make_claim(name, **more):
    spec = {"storageClassName": "farshore", "accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}, **more}
    apply({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": spec})


def inside(pod, script):
    return sh(f"kubectl exec --stdin {pod} -- sh -e", script, check=False).strip()


def mounters():
    """The image of each mounter's pod, and whether it is ready."""
    pods = get("pods --namespace farshore --selector app=farshore-mounter-virginia")["items"]
    return sorted((pod["spec"]["containers"][0]["image"], any(it["ready"] for it in pod["status"].get("containerStatuses", []))) for pod in pods)


def wait_for_rollout(*kinds):
    for kind in kinds:
        wait_for(kind, lambda kind=kind: "successfully" in sh(f"kubectl rollout status {kind} --namespace farshore --timeout 2s", check=False))


def token_files():
    return [path.read_text() for path in PLUGIN.glob("*.token")]


def setUpModule():
    environment = {"MINIO_ROOT_USER": "root", "MINIO_ROOT_PASSWORD": "root-password", "MINIO_UPDATE": "off", "MINIO_BROWSER": "off"}
    os.environ.update(environment, MC_HOST_it=f"http://root:root-password@{NODE}:9000", MC_UPDATE="off")
    sh(f"minio server --quiet --address {NODE}:9000 buckets >logs/minio.log 2>&1 &")
    images.build(["images.test/pause:1"], ["sleep", "1000000"])
    images.build(["images.test/farshore:1", "images.test/farshore:2"], ["/usr/bin/farshore"], {"farshore": os.environ["FARSHORE_BIN"]}, "65532:65532")
    manifest = (REPOSITORY / "packaging/kubernetes/csi.yaml").read_text()
    for name, version in set(re.findall(r"SIDECARS/(\S+):(\S+)", manifest)):
        images.build([f"images.test/{name}:{version}"], [f"/usr/bin/{name}"], {name: SIDECARS / name})
    sh(f"kubectl apply --filename '{SIDECARS}/crd'; kubectl wait --for condition=Established --filename '{SIDECARS}/crd'")
    sh(f"'{SIDECARS}/snapshot-controller' --kubeconfig $KUBECONFIG >logs/snapshots.log 2>&1 &")
    wait_for("MinIO", lambda: "success" in sh("mc mb it/virginia it/europe", check=False))
    for user, policy in [("first", "readwrite"), ("second", "readwrite"), ("reader", "readonly")]:
        sh(f"mc admin user add it {user} {user}-password; mc admin policy attach it {policy} --user {user}")
    os.mkdir("operator")
    os.chdir("operator")
    os.symlink(REPOSITORY / "packaging", "packaging")
    Path("topology.toml").write_text(TOPOLOGY)
    write_keys("first", "virginia.keys", "europe.keys")
    sh("farshore up; kubectl label node one topology.kubernetes.io/region=us-east-1")


class Case(unittest.TestCase):
    def assert_counts_on(self, pod):
        """The pod's open file has every number, and gets further ones."""

        def count():
            self.assertEqual(get(f"pod {pod}")["status"]["phase"], "Running", state())
            numbers = inside(pod, "cat /claim/count").split()
            self.assertEqual(numbers, [str(number + 1) for number in range(len(numbers))])
            return len(numbers)

        before = count()
        wait_for("the pod to write on", lambda: count() > before + 2)

    def assert_attachments_hold_no_secret(self):
        attachments = get("volumeattachments")["items"]
        self.assertTrue(attachments and all(attachment["status"]["attachmentMetadata"] for attachment in attachments))
        self.assertEqual([word for word in ["fst_", "PRIVATE KEY", "password"] if word in json.dumps(attachments)], [])


class Page(Case):
    def test_a_claim_lives_through_all_that_the_page_describes(self):
        write_keys("reader", "reader.keys")
        sh(block("example", IMAGE="images.test/farshore:1"))
        sh("mkdir models; echo weights >models/weights; farshore cp -r models files:/")
        apply(block("claims"))
        start_pod("writer", "scratch", COUNT)
        self.write_to_the_mirror()
        self.assert_attachments_hold_no_secret()
        self.upgrade()
        self.read_with_keys_that_cannot_write()
        self.renew_credentials()
        self.expand_snapshot_and_restore()
        self.delete_in_an_outage()

    def write_to_the_mirror(self):
        self.assertEqual(inside("writer", "echo from a pod >/claim/file; cat /claim/file"), "from a pod")
        sh("farshore wait files --region europe --data --timeout 3m")
        self.assertEqual(sh("farshore cat --region europe files:/claims/$(kubectl get pvc scratch -o jsonpath={.spec.volumeName})/file"), "from a pod\n")
        self.assertIn("chunks", sh("mc ls --recursive it/europe"))

    def upgrade(self):
        """The new values also take the node's label out of use, and switch on what later steps need."""
        before = sh("pgrep --full '^/usr/bin/farshore mount'")
        values = "images.test/farshore:2,fsGroupPolicy=File,defaultRegion=virginia,readOnlyKeys.virginia=reader.keys,mountOptions={cache-size=1GiB}"
        sh(block("upgrade", IMAGE=values))
        wait_for("the old mounter to end", lambda: mounters() == [("images.test/farshore:2", True)])
        sh("kubectl label node one topology.kubernetes.io/region-")
        wait_for_rollout("daemonset/farshore-node-virginia", "deployment/farshore-controller")
        after = sh("pgrep --full --list-full '^/usr/bin/farshore mount'")
        self.assertTrue(after.count("\n") == 1 and not after.startswith(before.strip() + " ") and "cache-size=1GiB" in after, after)
        sh("kubectl delete pod --namespace farshore --selector app=farshore-mounter-virginia --timeout 3m")
        self.assert_counts_on("writer")

    def read_with_keys_that_cannot_write(self):
        start_pod("reader", "models")
        self.assertEqual(inside("reader", "cat /claim/weights"), "weights")
        self.assertIn("Read-only file system", inside("reader", "touch /claim/new"))
        self.assertEqual(sorted(("read-only" in text, "reader-password" in text) for text in token_files()), [(False, False), (True, True)])
        # A pod that only reads a claim which another one writes.
        start_pod("guest", "scratch", read_only=True)
        [path] = Path(f"/var/lib/kubelet/pods/{get('pod guest')['metadata']['uid']}").glob("volumes/*csi/*/mount")
        self.assertTrue(os.statvfs(path).f_flag & os.ST_RDONLY)
        sh("kubectl delete pod reader guest")

    def renew_credentials(self):
        write_keys("second", "virginia.keys", "europe.keys")
        sh(block("renew"))
        certificate = Path("secret/client.pem").read_text().splitlines()[1]
        wait_for("the mounts' new credentials", lambda: all(certificate in text and "first-password" not in text for text in token_files()))
        sh("mc admin user remove it first")
        self.assertEqual(inside("writer", "echo renewed >/claim/renewed; sync /claim/renewed; cat /claim/renewed"), "renewed")
        sh("farshore wait files --region europe --data --timeout 3m")
        self.assert_counts_on("writer")

    def expand_snapshot_and_restore(self):
        sh("""kubectl patch pvc scratch --patch '{"spec": {"resources": {"requests": {"storage": "200Gi"}}}}'""")
        wait_for("the larger claim", lambda: get("pvc scratch")["status"]["capacity"]["storage"] == "200Gi" and "200.0G" in inside("writer", "df -h /claim"))
        apply(block("snapshot"))
        wait_for("the snapshot", lambda: get("volumesnapshot monday").get("status", {}).get("readyToUse"))
        inside("writer", "echo later >/claim/file")
        start_pod("restored", "restored", fsGroup=4321)
        self.assertEqual(inside("restored", "cat /claim/file; touch /claim/new; stat -c %g /claim/file /claim/new").split("\n"), ["from a pod", "4321", "4321"])
        sh("kubectl delete pod restored; kubectl delete pvc restored; kubectl delete volumesnapshot monday")

    def delete_in_an_outage(self):
        primary = int(sh("pgrep --full 'farshore.* virginia-a'").split()[0])
        os.kill(primary, signal.SIGSTOP)
        try:
            waits = "for pid in $(pgrep --full '^(sh -c exec 3|sync /claim)'); do cat /proc/$pid/wchan; done"
            wait_for("the pod to wait for the volume", lambda: "request_wait" in sh(waits, check=False))
            sh("kubectl delete pod writer --wait=false")
            wait_for("the pod's programs to end", lambda: sh("pgrep --full '^(sh -c exec 3|sync /claim)'", check=False) == "")
            wait_for("the pod to be gone", lambda: not get("pods")["items"])
        finally:
            os.kill(primary, signal.SIGCONT)
        wait_for("the detachment", lambda: not get("volumeattachments")["items"])
        names = {token["name"] for token in json.loads(sh("farshore token list files --json"))["tokens"]}
        self.assertEqual((names, token_files(), sh("pgrep --full '^/usr/bin/farshore mount'", check=False)), ({"operator"}, [], ""))


if __name__ == "__main__":
    unittest.main()
