"""Programs in a mirror's region, and the loss of the primary. That test comes last, because it kills the primary's processes."""

import json
import os
import signal

from support import MIRROR, PRIMARY, content, make_token, operate, paused, pids, wait_for

from farshore import FarshoreFileSystem


def wait_until_copied() -> None:
    def is_recoverable() -> bool:
        (lag,) = (region for region in json.loads(operate("lag demo --json"))["regions"] if region["region"] == MIRROR)
        return bool(lag["recoverable"] and lag["recoverable"] == lag["committed"])

    wait_for(is_recoverable)


def test_a_mirror_serves_its_readers_without_the_primary(fs: FarshoreFileSystem, token: str, top: str) -> None:
    far = FarshoreFileSystem(token, region=MIRROR, background_jobs=False)
    fs.pipe_file(f"{top}/near", content(1_500_000))
    far.pipe_file(f"{top}/far", far.cat_file(f"{top}/near")[::-1])
    assert fs.cat_file(f"{top}/far") == content(1_500_000)[::-1]
    reader = FarshoreFileSystem(make_token("--read-only")[0], region=MIRROR, consistency="region")
    wait_until_copied()
    with paused("use-", PRIMARY):
        assert reader.cat_file(f"{top}/near") == content(1_500_000)


def test_programs_go_on_after_a_failover(fs: FarshoreFileSystem, token: str, top: str) -> None:
    far = FarshoreFileSystem(token, region=MIRROR, background_jobs=False)
    fs.pipe_file(f"{top}/before", b"before")
    with fs.open(f"{top}/before") as reader, far.open(f"{top}/log", "wb") as log:
        log.write(b"one ")
        log.fsync()
        wait_until_copied()
        for pid in pids("use-", PRIMARY):
            os.kill(pid, signal.SIGKILL)
        operate(f"failover demo --to {MIRROR} --at metadata --confirm-dead {PRIMARY}")
        far.pipe_file(f"{top}/after", fs.cat_file(f"{top}/before") + b" and after")
        assert reader.read() == b"before"
        log.write(b"two")
    assert operate(f"cat {top.replace('/', ':/')}/log") == "one two"
    assert operate(f"cat {top.replace('/', ':/')}/after") == "before and after"
