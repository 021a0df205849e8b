"""The content of files."""

import array
import errno
import io
import os
import pathlib
import random
import zipfile
from concurrent.futures import ThreadPoolExecutor
from typing import IO

import fsspec
import pytest
from support import content, operate, run_python

from farshore import FarshoreFile, FarshoreFileSystem


def step(file: IO[bytes], chance: random.Random) -> object:
    match chance.randrange(6):
        case 0:
            return file.seek(chance.randrange(4 << 20))
        case 1:
            return file.write(chance.randbytes(chance.choice([0, 1, 5000, 1_500_000])))
        case 2:
            return file.read(chance.choice([-1, 0, 10, 70_000, 2_500_000]))
        case 3:
            return file.readline(), file.tell()
        case 4:
            return file.truncate(chance.randrange(4 << 20))
        case _:
            return file.seek(0, os.SEEK_END)


def test_a_file_behaves_as_a_local_one(fs: FarshoreFileSystem, top: str, tmp_path: pathlib.Path) -> None:
    with fs.open(f"{top}/file", "w+b") as ours, open(tmp_path / "file", "w+b") as local:
        for seed in range(120):
            assert step(ours, random.Random(seed)) == step(local, random.Random(seed)), seed  # type: ignore[arg-type]
    operate(f"cp {top.replace('/', ':/')}/file {tmp_path}/copy")
    assert (tmp_path / "copy").read_bytes() == (tmp_path / "file").read_bytes() != b""


def test_a_file_that_has_shrunk_since_the_open_is_read_without_room_for_its_old_length(fs: FarshoreFileSystem, top: str) -> None:
    with fs.open(f"{top}/file", "wb") as file:
        file.write(b"data")
        file.truncate(1 << 56)
    with fs.open(f"{top}/file") as reader:
        with fs.open(f"{top}/file", "r+b") as writer:
            writer.truncate(3)
        assert reader.read() == b"dat"


def test_ranges_count_as_slices_do(fs: FarshoreFileSystem, top: str) -> None:
    data = content(3_000_000)
    fs.pipe_file(f"{top}/file", data)
    bounds = [None, 0, 7, (1 << 20) + 1, -5, 1 << 62, -(1 << 62)]
    for start in bounds:
        for end in bounds:
            assert fs.cat_file(f"{top}/file", start, end) == data[start:end], (start, end)
    with fs.open(f"{top}/file") as file:
        numbers = array.array("q", [0] * 300_000)
        assert (file.size, file.readinto(numbers), numbers.tobytes()) == (len(data), 2_400_000, data[:2_400_000])


def test_threads_share_a_file_system(fs: FarshoreFileSystem, top: str) -> None:
    def round_trip(seed: int) -> bool:
        fs.pipe_file(f"{top}/new/{seed}", content(50_000, seed))
        return fs.cat_file(f"{top}/new/{seed}") == content(50_000, seed)

    with ThreadPoolExecutor(8) as threads:
        assert all(threads.map(round_trip, range(32)))


def test_modes(fs: FarshoreFileSystem, top: str) -> None:
    path = f"{top}/text"
    for mode, text in [("x", "old"), ("w", "grüß\n"), ("a", "dich\n")]:
        with fs.open(path, mode, encoding="utf-8") as file:
            file.write(text)
    with fs.open(path, "r", encoding="utf-8") as file:
        assert list(file) == ["grüß\n", "dich\n"]
    with pytest.raises(FileExistsError):
        fs.open(path, "xb")
    with pytest.raises(ValueError, match="mode"):
        fs.open(path, "rwb")
    with fs.open(path) as reader, pytest.raises(io.UnsupportedOperation):
        reader.write(b"x")
    with pytest.raises(ValueError, match="closed"):
        reader.read()


def test_an_open_file_describes_itself(fs: FarshoreFileSystem, top: str) -> None:
    path = f"{top}/file"
    fs.pipe_file(path, b"one")
    with fs.open(path=path, mode="ab", block_size=4096, cache_options=None) as file:
        assert isinstance(file, FarshoreFile) and isinstance(file, io.BufferedIOBase) and (file.fs, file.path) == (fs, path)
        assert (file.write(b" two"), file.size, file.writable(), file.readable()) == (4, 7, True, False)
    assert file.closed
    with fs.open(path) as reader:
        assert reader.seekable() and reader.seek(-3, os.SEEK_END) == 4 and reader.read() == b"two"


def test_a_file_without_autocommit_appears_only_if_it_is_committed(fs: FarshoreFileSystem, top: str) -> None:
    kept, dropped = (fs.open(f"{top}/{name}", "wb", autocommit=False) for name in ("kept", "dropped"))
    kept.commit()  # type: ignore[attr-defined]
    dropped.discard()  # type: ignore[attr-defined]
    assert fs.ls(top) == [f"{top}/kept"]


def test_other_clients_see_what_was_synced(fs: FarshoreFileSystem, top: str) -> None:
    with fs.open(f"{top}/log", "wb") as file:
        file.write(b"one")
        file.fsync()
        assert operate(f"cat {top.replace('/', ':/')}/log") == "one"


def test_a_transaction_shows_its_files_at_the_end_or_never(fs: FarshoreFileSystem, top: str) -> None:
    fs.pipe_file(f"{top}/a", b"old")
    with pytest.raises(ZeroDivisionError), fs.transaction:
        fs.pipe_file(f"{top}/a", b"lost")
        raise ZeroDivisionError
    assert fs.cat(top + "/*") == {f"{top}/a": b"old"} and fs.ls(top) == [f"{top}/a"]
    with fs.transaction:
        fs.pipe({f"{top}/a": b"new", f"{top}/b": b"too"})
        assert fs.cat_file(f"{top}/a") == b"old" and not fs.exists(f"{top}/b")
    assert fs.cat(fs.ls(top)) == {f"{top}/a": b"new", f"{top}/b": b"too"}


def test_chained_urls_and_mappings(fs: FarshoreFileSystem, token: str, top: str, tmp_path: pathlib.Path) -> None:
    with fs.open(f"{top}/all.zip", "wb") as file, zipfile.ZipFile(file, "w") as archive:
        archive.writestr("inner", "text")
    for chain in ["zip://inner", "zip://inner::simplecache", "zip://inner::filecache"]:
        with fsspec.open(f"{chain}::farshore://{top}/all.zip", farshore={"token": token}, simplecache={"cache_storage": str(tmp_path)}) as inner:
            assert inner.read() == b"text"
    mapping = fsspec.get_mapper(f"farshore://{top}/store", token=token)
    mapping["a/0.0"] = b"chunk"
    assert dict(mapping) == {"a/0.0": b"chunk"} and "b" not in mapping


def test_files_that_a_program_leaves_open_are_committed_at_its_exit(fs: FarshoreFileSystem, token: str, top: str) -> None:
    program = """
import fsspec, sys
fs = fsspec.filesystem("farshore")
binary, text = fs.open(sys.argv[1] + "/binary", "wb"), fs.open(sys.argv[1] + "/text", "w")
binary.write(b"one"), text.write("two")
fs.open(sys.argv[1] + "/dropped", "wb").write(b"three")
"""
    run_python(program, top, FARSHORE_TOKEN=token)
    assert [fs.cat_file(f"{top}/{name}") for name in ("binary", "text", "dropped")] == [b"one", b"two", b"three"]


def test_a_quota_is_an_error(fs: FarshoreFileSystem, top: str) -> None:
    operate(f"quota set demo --path {top.removeprefix('demo')} --capacity 1MiB")
    with pytest.raises(OSError) as raised:
        fs.pipe_file(f"{top}/large", content(3 << 20))
    assert raised.value.errno == errno.EDQUOT
