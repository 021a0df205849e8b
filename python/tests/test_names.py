"""Names, attributes and the exceptions about them."""

import datetime
import errno
import json
import os
import pathlib
import re
import stat
import tomllib
from collections.abc import Callable

import fsspec
import pytest
from support import PRIMARY, operate, run_python

from farshore import FarshoreFileSystem


def test_errors_are_those_of_os(fs: FarshoreFileSystem, top: str) -> None:
    fs.pipe_file(f"{top}/directory/file", b"")
    fs.symlink("loop", f"{top}/loop")
    cases: list[tuple[Callable[[str], object], str, int]] = [
        (fs.open, "none", errno.ENOENT),
        (fs.ls, "none", errno.ENOENT),
        (fs.rm, "none", errno.ENOENT),
        (fs.open, "directory", errno.EISDIR),
        (fs.rm, "directory", errno.EISDIR),
        (fs.mkdir, "directory", errno.EEXIST),
        (fs.rmdir, "directory", errno.ENOTEMPTY),
        (fs.touch, "directory/file/below", errno.ENOTDIR),
        (fs.touch, "x" * 256, errno.ENAMETOOLONG),
        (fs.touch, "a\0b", errno.EINVAL),
        (fs.open, "loop", errno.ELOOP),
        (lambda path: fs.mv(path, "other/file"), "directory/file", errno.EXDEV),
    ]
    for call, name, number in cases:
        with pytest.raises(OSError) as raised:
            call(f"{top}/{name}")
        assert (raised.type, raised.value.errno, raised.value.filename) == (type(OSError(number, "")), number, f"{top}/{name}")
    with pytest.raises(ValueError, match="names no volume"):
        fs.ls("farshore://")


def test_odd_names_stay_as_they_are(fs: FarshoreFileSystem, top: str) -> None:
    names = ["a b", "ünï", "50%20", "a#b?c", "[ab]", "a", "x:1", "line\nbreak", os.fsdecode(b"latin\xe9")]
    for name in names:
        fs.pipe_file(f"farshore://{top}/{name}", os.fsencode(name))
    assert {path: fs.cat_file(path) for path in fs.ls(top)} == {f"{top}/{name}": os.fsencode(name) for name in names}
    fs.rm(f"{top}/[ab]")
    assert fs.exists(f"{top}/a") and not fs.exists(f"{top}/[ab]")


def test_a_url_may_name_nodes(fs: FarshoreFileSystem, token: str, top: str) -> None:
    with open(os.environ["FARSHORE_TOPOLOGY"], "rb") as topology:
        node = tomllib.load(topology)["region"][PRIMARY]["nodes"][0]["listen"]
    fs.pipe_file(f"{top}/file", b"text")
    by_url, path = fsspec.url_to_fs(f"farshore://{node}/{top}/file", token=token)
    assert (by_url.storage_options["nodes"], path, by_url.cat(path)) == (node, f"{top}/file", b"text")


def test_attributes(fs: FarshoreFileSystem, token: str, top: str) -> None:
    path = f"{top}/file"
    run_python("import fsspec, os, sys; os.umask(0o027); fsspec.filesystem('farshore').pipe(sys.argv[1], b'one')", path, FARSHORE_TOKEN=token)
    info, key, modified = fs.info(path), fs.ukey(path), fs.modified(path)
    assert (info["type"], info["size"], info["mode"], info["uid"]) == ("file", 3, stat.S_IFREG | 0o640, os.geteuid())
    assert fs.ls(top, detail=True) == fs.ls(path, detail=True) == [json.loads(json.dumps(info))]
    fs.chmod(path, 0o600)
    fs.touch(path, truncate=False)
    assert (fs.cat_file(path), stat.S_IMODE(fs.info(path)["mode"])) == (b"one", 0o600)
    assert fs.created(path) <= modified < fs.modified(path) and fs.ukey(path) != key


def test_a_link_is_described_as_its_target(fs: FarshoreFileSystem, top: str) -> None:
    file, link, dangling = (f"{top}/{name}" for name in ("file", "link", "dangling"))
    fs.pipe_file(file, b"text")
    fs.symlink(target="file", path=link)
    fs.symlink("nothing", dangling)
    assert fs.isfile(link) and fs.lexists(dangling) and not fs.exists(dangling)
    info = fs.info(link)
    expected = {"name": link, "type": "file", "size": 4, "islink": True, "destination": "file", "nlink": 1, "gid": os.getegid()}
    assert {key: info[key] for key in expected} == expected and isinstance(info["version"], int)
    assert [fs.created(file), fs.modified(file)] == [datetime.datetime.fromtimestamp(info[key], datetime.UTC) for key in ("created", "mtime")]


def test_trees_are_made_walked_and_removed_by_the_parameters_of_fsspec(fs: FarshoreFileSystem, top: str) -> None:
    directory, file = f"{top}/a/b", f"{top}/a/b/file"
    with pytest.raises(FileNotFoundError):
        fs.mkdir(path=directory, create_parents=False)
    fs.makedirs(directory)
    with pytest.raises(FileExistsError):
        fs.makedirs(directory)
    fs.makedirs(path=directory, exist_ok=True)
    fs.pipe_file(path=file, value=b"text", mode="create")
    with pytest.raises(FileExistsError):
        fs.pipe_file(file, b"other", "create")
    assert fs.ls(pathlib.Path(directory)) == fs.ls(f"farshore://{directory}") == fs.glob(f"{top}/*/*/f*") == [file]
    assert [step[0] for step in fs.walk(path=top, maxdepth=2, topdown=False, on_error="raise")] == [f"{top}/a", top]
    assert fs.du(top) == 4  # type: ignore[no-untyped-call]
    fs.touch(file)
    assert fs.size(file) == 0
    fs.rm_file(path=file)
    fs.rmdir(path=directory)
    fs.rm(path=top, recursive=True, maxdepth=3)
    assert not fs.exists(top)


def test_no_walk_and_no_removal_follows_a_link_to_a_directory(fs: FarshoreFileSystem, top: str) -> None:
    fs.pipe({f"{top}/kept/file": b"kept", f"{top}/tree/a/b/c": b""})
    for target, name in [("../kept", "directory"), ("../kept/file", "file"), ("none", "dangling"), (".", "circle")]:
        fs.symlink(target, f"{top}/tree/{name}")
    kinds = {name.removeprefix(f"{top}/tree/"): info["type"] for name, info in fs.find(f"{top}/tree", detail=True).items()}
    assert kinds == {"a/b/c": "file", "circle": "link", "dangling": "link", "directory": "link", "file": "file"}
    assert fs.isdir(f"{top}/tree/directory") and fs.info(f"{top}/tree/file")["destination"] == "../kept/file"
    fs.rm(f"{top}/tree/directory", recursive=True)
    fs.rm(f"{top}/tree", recursive=True)
    for root in ["demo", f"{top}/kept/.."]:
        with pytest.raises(OSError, match="cannot be removed"):
            fs.rm(root, recursive=True)
    assert fs.find(top, withdirs=True) == [top, f"{top}/kept", f"{top}/kept/file"]


def test_a_move_is_a_rename(fs: FarshoreFileSystem, top: str) -> None:
    fs.pipe({f"{top}/tree/a.txt": b"a", f"{top}/tree/b.txt": b"b", f"{top}/other/a.txt": b"other"})
    ino = fs.info(f"{top}/tree/a.txt")["ino"]
    with pytest.raises(FileExistsError):
        fs.mv(f"{top}/*/a.txt", f"{top}/both")
    fs.mv(f"{top}/tree", f"{top}/new/tree", recursive=True)
    fs.mv(f"{top}/new/tree/*.txt", f"{top}/flat")
    fs.mv(f"{top}/flat/a.txt", f"{top}/other")
    fs.mv(f"{top}/other", f"{top}/other")
    assert fs.cat(fs.find(top)) == {f"{top}/flat/b.txt": b"b", f"{top}/other/a.txt": b"a"}
    assert fs.info(f"{top}/other/a.txt")["ino"] == ino


def test_a_copy_shares_blocks_and_replaces_its_target(fs: FarshoreFileSystem, top: str) -> None:
    fs.pipe({f"{top}/a": b"new", f"{top}/b": b"old"})
    fs.symlink("a", f"{top}/link")
    for source, target in [("a", "b"), ("a", "deep/c"), ("link", "d")]:
        fs.cp(f"{top}/{source}", f"{top}/{target}")
    assert fs.cat(fs.find(top)) == {f"{top}/{name}": b"new" for name in ["a", "b", "d", "deep/c", "link"]}
    with pytest.raises(OSError, match="same file"):
        fs.cp_file(f"{top}/link", f"{top}/a")
    blocks = [re.findall(r"\d+_\d+_\d+", operate(f"info --blocks {top.replace('/', ':/')}/{name}")) for name in ["a", "b", "deep/c", "d"]]
    assert blocks[0] == blocks[1] == blocks[2] != blocks[3]
