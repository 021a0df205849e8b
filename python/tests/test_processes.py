"""Forked and spawned workers."""

import errno
import multiprocessing
import pickle
import threading
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor

import pytest
from support import LONG, content

from farshore import FarshoreFile, FarshoreFileSystem

DATA = content(2_500_000)


def in_child(work: Callable[[], None]) -> None:
    child = multiprocessing.get_context("fork").Process(target=work)
    child.start()
    child.join(LONG)
    ended = child.exitcode
    child.kill()
    assert ended == 0


def load(fs: FarshoreFileSystem, file: FarshoreFile, number: int) -> bytes:
    fs.pipe_file(f"{file.path}-{number}", file.read(number))
    return fs.cat_file(file.path, number, number + 100)


@pytest.mark.parametrize("method", ["fork", "spawn", "forkserver"])
def test_workers_get_file_systems_and_open_files(fs: FarshoreFileSystem, top: str, method: str) -> None:
    fs.pipe_file(f"{top}/data", DATA)
    numbers = range(1, 5)
    with fs.open(f"{top}/data") as file, ProcessPoolExecutor(2, multiprocessing.get_context(method)) as workers:
        file.read(10)
        loaded = workers.map(load, [fs] * 4, [file] * 4, numbers, timeout=LONG)
        assert list(loaded) == [DATA[number : number + 100] for number in numbers]
    assert [fs.cat_file(f"{top}/data-{number}") for number in numbers] == [DATA[10 : 10 + number] for number in numbers]


def test_a_child_reads_on_and_leaves_the_writers_to_its_parent(fs: FarshoreFileSystem, top: str) -> None:
    fs.pipe_file(f"{top}/data", DATA)
    with fs.open(f"{top}/data") as reader, fs.open(f"{top}/log", "ab") as log, fs.open(f"{top}/other", "wb") as other:
        reader.read(10)
        log.write(b"in the client, ")
        log.flush()
        log.write(b"in Python, ")

        def grandchild() -> None:
            assert reader.read() == DATA[100_010:]

        def child() -> None:
            assert reader.read(100_000) == DATA[10:100_010]
            with pytest.raises(OSError, match="open the file again"):
                other.write(DATA)
            log.close()
            in_child(grandchild)

        in_child(child)
        assert reader.read() == DATA[10:]
        log.write(b"afterwards")
    assert fs.cat_file(f"{top}/log") == b"in the client, in Python, afterwards"
    assert fs.size(f"{top}/other") == 0


def test_a_child_never_reads_on_in_another_file(fs: FarshoreFileSystem, top: str) -> None:
    fs.pipe({f"{top}/data": b"old", f"{top}/new": b"new"})
    with fs.open(f"{top}/data") as reader:
        fs.mv(f"{top}/new", f"{top}/data")

        def child() -> None:
            with pytest.raises(OSError) as raised:
                reader.read()
            assert raised.value.errno == errno.ESTALE

        in_child(child)
        assert reader.read() == b"old"


def test_a_writer_cannot_be_pickled(fs: FarshoreFileSystem, top: str) -> None:
    with fs.open(f"{top}/file", "wb") as writer, pytest.raises(TypeError, match="pickle"):
        pickle.dumps(writer)


def test_a_child_commits_the_file_that_it_leaves_open(fs: FarshoreFileSystem, top: str) -> None:
    kept = []

    def child() -> None:
        kept.append(fs.open(f"{top}/file", "wb"))
        kept[0].write(b"text")

    in_child(child)
    assert fs.cat_file(f"{top}/file") == b"text"


def test_a_parent_forks_while_its_threads_read_and_write(token: str, top: str) -> None:
    fs, enough, rounds = FarshoreFileSystem(token, cache_dir="cache-of-forks"), threading.Event(), []

    def work(name: str) -> None:
        fs.pipe_file(f"{top}/{name}", DATA[:100_000])
        assert fs.cat_file(f"{top}/{name}") == DATA[:100_000]

    def keep_busy(name: str) -> None:
        while True:
            work(name)
            if enough.is_set():
                rounds.append(name)
                return

    threads = [threading.Thread(target=keep_busy, args=[name]) for name in "ab"]
    for thread in threads:
        thread.start()
    try:
        for _ in range(10):
            in_child(lambda: work("child"))
    finally:
        enough.set()
        for thread in threads:
            thread.join(LONG)
    assert sorted(rounds) == ["a", "b"]
