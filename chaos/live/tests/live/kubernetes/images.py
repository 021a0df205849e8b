"""Builds images from programs of this machine, and gives them to containerd. Each has BusyBox and the libraries that its programs need."""

import hashlib
import io
import json
import os
import platform
import re
import subprocess
import tarfile
from pathlib import Path

BUSYBOX = Path(os.environ["FARSHORE_TOOLS"]) / "runtime/bin/busybox"


def output(*words):
    return subprocess.run(words, capture_output=True, text=True, check=False).stdout


def add(archive, name, data=b"", **attributes):
    entry = tarfile.TarInfo(name)
    entry.size, entry.mode = len(data), 0o755
    for attribute, value in attributes.items():
        setattr(entry, attribute, value)
    archive.addfile(entry, io.BytesIO(data))


def layer(programs):
    data = io.BytesIO()
    with tarfile.open(fileobj=data, mode="w") as archive:
        add(archive, "tmp", type=tarfile.DIRTYPE, mode=0o1777)
        add(archive, "bin/busybox", BUSYBOX.read_bytes())
        for applet in set(output(BUSYBOX, "--list").split()) - {"busybox"}:
            add(archive, f"bin/{applet}", type=tarfile.SYMTYPE, linkname="busybox")
        for name, program in programs.items():
            add(archive, f"usr/bin/{name}", Path(program).read_bytes())
            for library in re.findall(r"(/\S+) \(0x", output("ldd", program)):
                add(archive, library.lstrip("/"), Path(library).read_bytes())
    return data.getvalue()


def build(tags, entrypoint, programs=None, user=""):
    """Each tag gets an image of its own, with the same files."""
    files, manifest = layer(programs or {}), []
    command = ["ctr", "--namespace", "k8s.io", "images", "import", "-"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL) as ctr, tarfile.open(fileobj=ctr.stdin, mode="w|") as archive:
        add(archive, "layer.tar", files)
        for number, tag in enumerate(tags):
            config = {
                "os": "linux",
                "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()],
                "config": {"Entrypoint": entrypoint, "User": user, "Env": ["PATH=/usr/bin:/bin"], "Labels": {"tag": tag}},
                "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(files).hexdigest()}"]},
            }
            add(archive, f"{number}.json", json.dumps(config).encode())
            manifest.append({"Config": f"{number}.json", "RepoTags": [tag], "Layers": ["layer.tar"]})
        add(archive, "manifest.json", json.dumps(manifest).encode())
    assert ctr.returncode == 0, f"containerd has refused {tags}"
