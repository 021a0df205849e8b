"""Calls that wait, because nodes or buckets do not answer."""

import contextlib
import errno
import linecache
import math
import multiprocessing
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from types import FrameType

import pytest
from support import LONG, content, paused, wait_for

from farshore import FarshoreFileSystem

NODES, BUCKETS = ("use-", "euw-"), ("bucket",)
# A waiting call runs the signal handlers ten times a second.
STUCK_AFTER = 10


def is_at(frame: FrameType, call: str) -> bool:
    return call in linecache.getline(frame.f_code.co_filename, frame.f_lineno)


def interrupt(work: Callable[[], object], call: str) -> None:
    """Presses Ctrl-C while the work is inside this call of the extension module."""
    main, done = threading.get_ident(), threading.Event()
    last: list[tuple[FrameType, int]] = []

    def handle(number: int, frame: FrameType | None) -> None:
        # A handler finds the same frame at the same instruction again only if one call has let it run. A call that is merely slow does so
        # a few times, the last of them after it has returned.
        if frame and is_at(frame, call) and not done.is_set():
            if last[-STUCK_AFTER:] == [(frame, frame.f_lasti)] * STUCK_AFTER:
                done.set()
                raise KeyboardInterrupt
            last.append((frame, frame.f_lasti))

    def press() -> bool:
        signal.pthread_kill(main, signal.SIGINT)
        return done.is_set()

    signal.signal(signal.SIGINT, handle)
    with ThreadPoolExecutor(1) as threads, pytest.raises(KeyboardInterrupt):
        threads.submit(wait_for, press)
        work()


@pytest.fixture
def patient(token: str, top: str) -> FarshoreFileSystem:
    """A connected client whose calls never end by themselves."""
    fs = FarshoreFileSystem(token, call_timeout=math.inf, background_jobs=False)
    assert fs.isdir(top)
    return fs


def test_other_threads_run_while_a_read_waits(fs: FarshoreFileSystem, patient: FarshoreFileSystem, top: str) -> None:
    fs.pipe_file(f"{top}/file", content(100_000))
    with ThreadPoolExecutor(1) as threads:
        reader = threads.submit(threading.get_ident).result()
        with paused(*BUCKETS):
            read = threads.submit(patient.cat_file, f"{top}/file")
            wait_for(lambda: is_at(sys._current_frames()[reader], "handle.read("))
            fs.mkdir(f"{top}/meanwhile")
            assert not read.done()
        assert read.result(LONG) == content(100_000)


def test_ctrl_c_ends_a_read_and_a_change_and_the_client_goes_on(fs: FarshoreFileSystem, patient: FarshoreFileSystem, top: str) -> None:
    fs.pipe_file(f"{top}/file", content(100_000, 1))
    with patient.open(f"{top}/file") as file:
        with paused(*BUCKETS):
            interrupt(lambda: file.read(50_000), ".readinto(")
        assert file.read() == content(100_000, 1)
    with paused(*NODES):
        interrupt(lambda: patient.mkdir(f"{top}/maybe", create_parents=False), "volume.mkdir(")
    patient.mkdir(f"{top}/surely")
    assert fs.isdir(f"{top}/surely")


def test_ctrl_c_ends_the_wait_of_a_close(patient: FarshoreFileSystem, top: str) -> None:
    with patient.open(f"{top}/file", "wb") as file, paused(*BUCKETS):
        file.write(b"text")
        interrupt(file.close, "_handle.close(")
        assert file.closed


def test_ctrl_c_at_a_full_write_buffer_closes_the_file(patient: FarshoreFileSystem, top: str) -> None:
    context = multiprocessing.get_context("fork")
    meeting = context.Barrier(2, timeout=LONG)

    def write() -> None:
        with patient.open(f"{top}/file", "wb") as file:
            meeting.wait()
            meeting.wait()
            interrupt(lambda: file.write(bytes(1 << 30)), "_handle.write(")
            assert file.closed
        # What is buffered shall not be uploaded.
        os._exit(0)

    child = context.Process(target=write, daemon=True)
    child.start()
    meeting.wait()
    with paused(*BUCKETS):
        meeting.wait()
        child.join(LONG)
    assert child.exitcode == 0


def test_an_outage_is_never_taken_for_a_missing_file(token: str, top: str) -> None:
    fs = FarshoreFileSystem(token, call_timeout=5, background_jobs=False)

    def is_connected() -> bool:
        # A busy machine may need longer than the timeout.
        with contextlib.suppress(OSError):
            return fs.isdir(top)
        return False

    wait_for(is_connected)
    calls: list[Callable[[str], object]] = [fs.exists, fs.isdir, fs.isfile, fs.find, fs.glob, lambda path: list(fs.walk(path))]
    with paused(*NODES), ThreadPoolExecutor(len(calls) + 1) as threads:
        connecting = threads.submit(FarshoreFileSystem(token, connect_timeout=1).exists, top)
        for failed in [threads.submit(call, "demo/never-seen") for call in calls]:
            error = failed.exception(LONG)
            assert isinstance(error, OSError) and error.errno == errno.EIO
        assert isinstance(connecting.exception(LONG), ConnectionError)


def test_a_program_ends_while_no_node_answers(token: str, top: str) -> None:
    program = "import farshore, math, sys; print(farshore.FarshoreFileSystem(sys.argv[1], call_timeout=math.inf).ls('demo'), flush=True); sys.stdin.read()"
    with subprocess.Popen([sys.executable, "-c", program, token], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as child:
        assert child.stdout and top in child.stdout.readline()
        with paused(*NODES):
            child.communicate(timeout=LONG)
    assert child.returncode == 0
