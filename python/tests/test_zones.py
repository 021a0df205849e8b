"""A volume with two zones."""

import errno

import pytest
from support import operate

from farshore import FarshoreFileSystem


def test_copies_and_moves_cross_zones(fs: FarshoreFileSystem) -> None:
    operate("zone pin demo:/other --to 1")
    fs.pipe_file("demo/file", b"data")
    fs.cp_file("demo/file", "demo/other/below/copy")
    fs.mv("demo/file", "demo/other/moved")
    assert [fs.cat_file(path) for path in fs.find("demo")] == [b"data", b"data"]
    fs.rm("demo/other", recursive=True)
    assert fs.ls("demo", detail=False) == []


def test_only_a_copy_crosses_zones_if_neither_directory_can_move(fs: FarshoreFileSystem) -> None:
    operate("zone pin demo:/fixed --to 1")
    fs.pipe_file("demo/fixed/file", b"data")
    fs.chmod("demo/fixed/file", 0o700)
    operate("snapshot create demo one")
    for _ in ("new", "replaced"):
        fs.cp_file("demo/.snapshots/one/fixed/file", "demo/copy")
        assert fs.cat_file("demo/copy") == b"data"
    assert fs.info("demo/copy")["mode"] & 0o777 == 0o700
    fs.mkdir("demo/limited")
    # So deep a tree does not visit the zone of the root.
    fs.makedirs("demo/fixed" + "/d" * 100)
    operate("quota set demo:/limited --inodes 9")
    with pytest.raises(OSError, match="zone: only a copy") as refused:
        fs.mv("demo/fixed", "demo/limited/moved", recursive=True)
    assert refused.value.errno == errno.EXDEV
    assert fs.find("demo") == ["demo/copy", "demo/fixed/file"]
