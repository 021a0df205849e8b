"""The sessions of this process, from its first call to its exit.

fsspec makes a file system for each thread, so all that have the same settings share one session. A forked child forgets its parent's
sessions and opens its own.
"""

import atexit
import dataclasses
import multiprocessing
import multiprocessing.util
import os
import threading
import weakref
from typing import Protocol

from farshore import _native


@dataclasses.dataclass(frozen=True)
class Settings:
    """The options of a file system, after they were checked."""

    token: str
    nodes: str
    region: str | None
    consistency: str | None
    read_only: bool
    cache_dirs: tuple[str, ...]
    cache_size: int
    metadata_cache: int | None
    cache_group: str | None
    encryption_key: str | None
    background_jobs: bool
    connect_timeout: float
    call_timeout: float


class Writer(Protocol):
    @property
    def closed(self) -> bool: ...
    def fsync(self) -> None: ...


class _Process:
    def __init__(self, is_forked: bool) -> None:
        self.is_forked = is_forked
        self.connections: dict[tuple[Settings, str], _native.Connection] = {}
        # A volume that does not answer must not hold up the connecting to another.
        self.connecting: dict[tuple[Settings, str], threading.Lock] = {}
        self.writers: weakref.WeakSet[Writer] = weakref.WeakSet()


_process = _Process(is_forked=False)


def connection(settings: Settings, volume: str) -> _native.Connection:
    """Returns this process's session with the volume, and opens it at the first call."""
    process, key = _process, (settings, volume)
    if (known := process.connections.get(key)) is not None:
        return known
    with process.connecting.setdefault(key, threading.Lock()):
        if key not in process.connections:
            if process.is_forked or multiprocessing.parent_process() is not None:
                # A loader's worker ends without notice, and the copies that it has leased would have to wait.
                settings = dataclasses.replace(settings, background_jobs=False)
                # The children of multiprocessing do not run the functions of atexit.
                multiprocessing.util.Finalize(None, _end, exitpriority=0)
            url = f"farshore://{settings.nodes}/{volume}" if settings.nodes else volume
            process.connections[key] = _native.Connection(url, settings)
        return process.connections[key]


def commit_at_exit(writer: Writer) -> None:
    _process.writers.add(writer)


def _end() -> None:
    """Commits the files that are still open for writing. If there are none, ends the sessions."""
    errors = []
    # Python closes such a file later, and a wrapper of it may still have data to write then. So its session must stay.
    unclosed = [writer for writer in list(_process.writers) if not writer.closed]
    steps = [writer.fsync for writer in unclosed] or [_process.connections.pop(key).close for key in list(_process.connections)]
    for step in steps:
        try:
            step()
        except OSError as error:
            errors.append(error)
    if errors:
        raise ExceptionGroup("written data may not be committed", errors)


def _forget_parent() -> None:
    global _process
    _process = _Process(is_forked=True)


atexit.register(_end)
os.register_at_fork(before=_native.pause, after_in_parent=_native.resume, after_in_child=_forget_parent)
