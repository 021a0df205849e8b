"""A program that was written against release e34e12a9, and is never edited: program.py VOLUME TOKEN_FILE KEY_FILE REGION NODES

It uses every option, method and attribute that the package of that release defines. It makes its calls twice, once with the arguments by
name and once by position, so that neither their names nor their order can change. It needs an encrypted volume.
"""

import datetime
import errno
import io
import math
import os
import pathlib
import pickle
import sys

import fsspec

import farshore
from farshore import FarshoreFile, FarshoreFileSystem, __version__

VOLUME, TOKEN, KEY, REGION, NODES = sys.argv[1:]


def by_name(function, **arguments):
    return function(**arguments)


def by_position(function, **arguments):
    return function(*arguments.values())


def failure(kind, call, *arguments, **named):
    """Returns the exception that a call must raise."""
    try:
        call(*arguments, **named)
    except kind as error:
        return error
    raise AssertionError(f"{arguments} {named} has not raised {kind.__name__}")


def use_names(call, fs, top):
    failure(FileNotFoundError, call, fs.mkdir, path=f"{top}/a", create_parents=False)
    fs.mkdir(f"{top}/a")
    failure(FileExistsError, fs.makedirs, f"{top}/a")
    call(fs.makedirs, path=f"{top}/a", exist_ok=True)
    file, link = f"{top}/a/file", f"{top}/link"
    fs.pipe_file(file, b"text")
    call(fs.touch, path=file, truncate=False)
    call(fs.chmod, path=file, mode=0o640)
    call(fs.symlink, target="a/file", path=link)
    call(fs.symlink, target="nothing", path=f"{top}/dangling")
    assert call(fs.isdir, path=f"{top}/a") and call(fs.isfile, path=link)
    assert call(fs.lexists, path=f"{top}/dangling") and not call(fs.exists, path=f"{top}/dangling")

    info = call(fs.info, path=link)
    expected = {"name": link, "type": "file", "size": 4, "islink": True, "destination": "a/file", "uid": os.geteuid(), "nlink": 1}
    assert {key: info[key] for key in expected} == expected and info["mode"] & 0o777 == 0o640, info
    assert all(isinstance(info[key], int) for key in ("gid", "ino", "version")), info
    assert call(fs.created, path=file) == datetime.datetime.fromtimestamp(info["created"], datetime.UTC)
    assert call(fs.modified, path=file) == datetime.datetime.fromtimestamp(info["mtime"], datetime.UTC)
    assert fs.ls(pathlib.Path(top, "a")) == fs.ls(f"farshore://{top}/a") == [file]
    assert [entry["type"] for entry in call(fs.ls, path=top, detail=True)] == ["directory", "link", "file"]
    assert [step[0] for step in call(fs.walk, path=top, maxdepth=2, topdown=False, on_error="raise")] == [f"{top}/a", top]
    assert fs.glob(f"{top}/*/f*") == fs.find(f"{top}/a") == [file] and fs.du(f"{top}/a") == 4

    call(fs.cp_file, path1=file, path2=f"{top}/b/copy")
    call(fs.mv, path1=f"{top}/b", path2=f"{top}/c", recursive=True, maxdepth=None)
    assert fs.cat(f"{top}/c/copy") == b"text"
    assert failure(OSError, call, fs.rmdir, path=f"{top}/c").errno == errno.ENOTEMPTY
    call(fs.rm_file, path=f"{top}/c/copy")
    call(fs.rmdir, path=f"{top}/c")
    fs.touch(file)
    assert fs.size(file) == 0
    call(fs.rm, path=top, recursive=True, maxdepth=3)
    missing = failure(FileNotFoundError, fs.info, top)
    assert missing.errno == errno.ENOENT and missing.filename


def use_files(call, fs, top):
    path = f"{top}/file"
    call(fs.pipe_file, path=path, value=b"one", mode="create")
    failure(FileExistsError, call, fs.pipe_file, path=path, value=b"one", mode="create")
    failure(FileExistsError, fs.open, path, "xb")
    with call(fs.open, path=path, mode="ab", block_size=4096, cache_options=None) as file:
        assert isinstance(file, FarshoreFile) and isinstance(file, io.BufferedIOBase) and file.fs is fs and file.path == path
        assert file.write(b" ... three") == 10 and file.size == 13 and file.writable() and not file.readable()
        file.fsync()
    assert file.closed
    with fs.open(path, "r+b") as file:
        assert file.seek(4) == 4 and file.write(b"two") == 3 and file.truncate(11) == 11
    assert call(fs.cat_file, path=path, start=4, end=-4) == b"two"
    with fs.open(path) as file:
        buffer = bytearray(4)
        assert file.seekable() and file.readinto(buffer) == 4 and buffer == b"one " and file.tell() == 4
        with pickle.loads(pickle.dumps(file)) as twin:
            assert twin.read() == b"two thr"
        assert file.seek(-3, os.SEEK_END) == 8 and file.readline() == b"thr"

    with fs.transaction:
        with fs.open(path, "w") as file:
            file.write("new")
        assert fs.cat_file(path) == b"one two thr"
    assert fs.read_text(path) == "new"
    kept, dropped = (fs.open(f"{top}/{name}", "wb", autocommit=False) for name in ("kept", "dropped"))
    kept.commit()
    dropped.discard()
    assert fs.ls(top) == [path, f"{top}/kept"]


def use_options(call):
    common = {"encryption_key": KEY, "background_jobs": False, "connect_timeout": 300.0, "call_timeout": math.inf}
    options = {"nodes": NODES, "region": REGION, "consistency": "close-to-open", "read_only": False, **common}
    options |= {"cache_dir": "python-cache", "cache_size": 100 << 20, "cache_group": "python"}
    fs = call(lambda *first, **named: FarshoreFileSystem(*first, **named, **options), token=TOKEN)
    assert isinstance(fs, fsspec.AbstractFileSystem) and fs.protocol == "farshore"
    top = f"{VOLUME}/python-{call.__name__}"
    use_names(call, fs, f"{top}/names")
    use_files(call, fs, f"{top}/files")
    assert pickle.loads(pickle.dumps(fs)).exists(top)
    with fsspec.open(f"farshore://{NODES}/{top}/files/file", token=TOKEN, **common) as file:
        assert file.read() == b"new"

    os.environ["FARSHORE_TOKEN"] = TOKEN
    options |= {"nodes": NODES.split(","), "consistency": "region", "read_only": True, "cache_dir": [pathlib.Path("python-cache")]}
    assert failure(OSError, fsspec.filesystem("farshore", **options).mkdir, f"{top}/refused").errno == errno.EROFS


assert isinstance(__version__, str) and {"FarshoreFile", "FarshoreFileSystem", "__version__"} <= set(farshore.__all__)
use_options(by_name)
use_options(by_position)
failure(ValueError, FarshoreFileSystem, TOKEN, call_timeout=0)
failure(PermissionError, FarshoreFileSystem(TOKEN).ls, VOLUME)
print("all holds")
