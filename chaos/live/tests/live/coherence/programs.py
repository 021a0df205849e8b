"""Runs programs that race on two mounts, and prints their history with one event in JSON on each line.

Usage: programs.py ROUNDS DIRECTORY PID DIRECTORY PID. Both directories are the same one of the volume, each with the process of its mount.
`history.rs` says what the events mean.
"""

import contextlib
import ctypes
import errno
import fcntl
import itertools
import json
import multiprocessing
import os
import signal
import sys
import time
from pathlib import Path

LISTED = 120
RECORD = b"0123456\n"
# The kernel takes a while to drop so many pages, and drops the last one last.
PAGES_BYTES = 4 << 20
OPENERS = 6
# Each invalidation of a name on the second mount waits behind so many commits.
MAKERS = 6


@contextlib.contextmanager
def event(kind, subject):
    """Times a block, which may set the value of its event."""
    record = {"kind": kind, "subject": subject, "value": 0, "began": time.monotonic_ns()}
    try:
        yield record
    except OSError as error:
        record.update(kind="failure", value=error.errno)
    os.write(1, json.dumps({**record, "ended": time.monotonic_ns()}).encode() + b"\n")


def start(program, *arguments):
    process = multiprocessing.get_context("fork").Process(target=program, args=arguments, daemon=True)
    process.start()
    return process


def finish(processes):
    for process in processes:
        process.join()
        if process.exitcode != 0:
            sys.exit(f"a program has ended with {process.exitcode}")


def list_slowly(directory, is_over):
    """Lists a few entries at a time, and looks at a file in between, so that the kernel goes on asking for attributes."""
    getdents, buffer = ctypes.CDLL(None).getdents64, ctypes.create_string_buffer(512)
    while not is_over.is_set():
        listing, looked_at = os.open(directory, os.O_RDONLY), 0
        while getdents(listing, buffer, len(buffer)) > 0:
            for _ in range(8):
                os.stat(directory / f"{looked_at % LISTED:03}")
                looked_at += 1
            time.sleep(0.02)
        os.close(listing)


def append_by_seeking(path, records):
    subject, file = f"listed/{path.name}", os.open(path, os.O_WRONLY)
    for count in range(1, records + 1):
        with event("read", subject) as seen:
            seen["value"] = os.lseek(file, 0, os.SEEK_END) // len(RECORD)
        with event("write", subject) as written:
            written["value"] = count
            os.write(file, RECORD)
            os.fsync(file)
            os.fstat(file)
        time.sleep(0.03)


def make_directories(directory, is_over):
    """Keeps the lock of a directory busy, which each invalidation of a name there needs."""
    path = directory / f"made-{os.getpid()}"
    while not is_over.is_set():
        path.mkdir()
        path.rmdir()


def take_turns(path, turns):
    """A lock file that its holder removes. Whoever gets the lock checks that the file still has the name."""
    while turns > 0:
        try:
            file = os.open(path, os.O_RDWR | os.O_CREAT)
        except OSError as error:
            # A mount in a mirror's region can be overtaken twice.
            if error.errno == errno.ESTALE:
                continue
            raise
        fcntl.flock(file, fcntl.LOCK_EX)
        with contextlib.suppress(FileNotFoundError):
            if os.stat(path).st_ino == os.fstat(file).st_ino:
                with event("hold", "lock"):
                    time.sleep(0.02)
                turns -= 1
                os.unlink(path)
        os.close(file)


def open_at_once(path, together):
    together.wait()
    with event("read", "pages") as seen, open(path, "rb", buffering=0) as file:
        seen["value"] = os.pread(file.fileno(), 1, PAGES_BYTES - 1)[0]


def open_interrupted(path, together):
    signal.signal(signal.SIGINT, lambda *_: None)
    together.wait()
    os.close(os.open(path, os.O_RDONLY))


def overwrite_cached(writer, reader, rounds):
    writer.write_bytes(bytes(PAGES_BYTES))
    for generation in range(1, rounds + 1):
        reader.read_bytes()
        together = multiprocessing.get_context("fork").Barrier(OPENERS + 2)
        openers = [start(open_interrupted, reader, together), *(start(open_at_once, reader, together) for _ in range(OPENERS))]
        with event("write", "pages") as written, open(writer, "r+b") as file:
            written["value"] = generation
            os.pwrite(file.fileno(), bytes([generation]), PAGES_BYTES - 1)
        together.wait()
        # The process stays until it is joined, so its number is not used again.
        os.kill(openers[0].pid, signal.SIGINT)
        finish(openers[1:])
        openers[0].join()


def look_for(path):
    with event("read", f"missing/{path.parent.name}") as seen:
        seen["value"] = int(path.exists())


def create_behind_stopped_mount(stopped, pid, other, rounds):
    for name in map("made-{}".format, range(rounds)):
        (stopped / name).mkdir()
        (stopped / name).stat()
        os.kill(pid, signal.SIGSTOP)
        try:
            with event("write", f"missing/{name}") as written:
                written["value"] = 1
                os.mknod(other / name / "file")
            looker = start(look_for, stopped / name / "file")
            time.sleep(0.01)
        finally:
            os.kill(pid, signal.SIGCONT)
        finish([looker])


def move_in_turn(mounts, rounds):
    """Each mount moves a directory that the other one has moved, and does not look at it first."""
    for place in range(rounds + 1):
        (mounts[0] / f"place-{place}").mkdir()
    (mounts[0] / "place-0/moved").mkdir()
    for place, mount in zip(range(rounds), itertools.cycle(reversed(mounts))):
        with event("write", "moved") as written:
            written["value"] = place + 1
            os.rename(mount / f"place-{place}/moved", mount / f"place-{place + 1}/moved")


def main(rounds, mounts, pids):
    (mounts[0] / "listed").mkdir(parents=True)
    for number in range(LISTED):
        os.mknod(mounts[0] / f"listed/{number:03}")
    is_over = multiprocessing.get_context("fork").Event()
    background = [start(list_slowly, mount / "listed", is_over) for mount in mounts]
    background += [start(make_directories, mount, is_over) for mount in (mounts[0], *[mounts[1]] * MAKERS)]
    programs = [start(take_turns, mount / "lock", 4 * rounds) for mount in mounts * 2]
    for number, mount in enumerate(mounts * 2):
        programs.append(start(append_by_seeking, mount / f"listed/{LISTED - 1 - 20 * number:03}", 6 * rounds))
    overwrite_cached(mounts[0] / "pages", mounts[1] / "pages", rounds)
    finish(programs)
    is_over.set()
    finish(background)
    create_behind_stopped_mount(mounts[0], pids[0], mounts[1], 2 * rounds)
    move_in_turn(mounts, 2 * rounds)


if __name__ == "__main__":
    main(int(sys.argv[1]), [Path(path) for path in sys.argv[2::2]], [int(pid) for pid in sys.argv[3::2]])
