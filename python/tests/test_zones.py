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
    operate("snapshot schedule demo:/fixed daily --every 1d --keep 1")
    for data in (b"new", b"replaced"):
        fs.pipe_file("demo/file", data)
        fs.chmod("demo/file", 0o700)
        fs.cp_file("demo/file", "demo/fixed/below/copy")
        assert fs.cat_file("demo/fixed/below/copy") == data
    assert fs.info("demo/fixed/below/copy")["mode"] & 0o777 == 0o700
    with pytest.raises(OSError, match="zone: only a copy") as refused:
        fs.mv("demo/file", "demo/fixed/moved")
    assert refused.value.errno == errno.EXDEV
    assert fs.find("demo") == ["demo/file", "demo/fixed/below/copy"]
