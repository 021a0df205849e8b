"""Operates the deployment that `chaos/live/tests/live/python.rs` has started for these tests."""

import contextlib
import json
import os
import random
import secrets
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator

PRIMARY, MIRROR = "us-east", "eu-west"
# The bound of every wait, in seconds.
LONG = 120


def operate(line: str) -> str:
    done = subprocess.run(["farshore", *line.split()], capture_output=True, text=True, timeout=LONG, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def wait_for(condition: Callable[[], object]) -> None:
    end = time.monotonic() + LONG
    while not condition():
        assert time.monotonic() < end, "the condition has not come true"
        time.sleep(0.02)


def make_token(flags: str) -> tuple[str, str]:
    """Returns the file and the id of a new token, when both regions know it."""
    file = os.path.abspath(f"{secrets.token_hex(4)}.token")
    made = json.loads(operate(f"token create demo {flags} --out {file} --json"))
    wait_for(lambda: made["id"] in operate(f"token list --region {MIRROR}"))
    return file, made["id"]


def content(size: int, seed: int = 0) -> bytes:
    return random.Random(seed).randbytes(size)


def pids(*names: str) -> list[int]:
    """The processes of the deployment that have one of these words in their names."""
    found = [pid for process, pid in json.loads(os.environ["WORLD_PIDS"]).items() if any(name in process for name in names)]
    assert found, os.environ["WORLD_PIDS"]
    return found


def _has_stopped(pid: int) -> bool:
    states = subprocess.run(["sh", "-c", f"grep -h ^State /proc/{pid}/task/*/status"], capture_output=True, text=True, check=False).stdout
    return all("stopped" in state for state in states.splitlines())


@contextlib.contextmanager
def paused(*names: str) -> Iterator[None]:
    processes = pids(*names)
    try:
        for pid in processes:
            os.kill(pid, signal.SIGSTOP)
        wait_for(lambda: all(map(_has_stopped, processes)))
        yield
    finally:
        for pid in processes:
            os.kill(pid, signal.SIGCONT)


def run_python(program: str, *arguments: str, **environment: str) -> str:
    """Runs a program in a new interpreter, which must end well and print no traceback."""
    command = [sys.executable, "-c", program, *arguments]
    done = subprocess.run(command, env={**os.environ, **environment}, capture_output=True, text=True, timeout=LONG, check=False)
    assert done.returncode == 0 and "Traceback" not in done.stderr, done.stderr
    return done.stdout
