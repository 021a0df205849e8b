"""A volume with two zones."""

import errno

import pytest
from support import operate

from farshore import FarshoreFileSystem


def test_a_copy_crosses_zones_and_a_move_does_not(fs: FarshoreFileSystem) -> None:
    operate("zone pin demo:/other --to 1")
    for data in (b"new", b"replaced"):
        fs.pipe_file("demo/file", data)
        fs.chmod("demo/file", 0o700)
        fs.cp_file("demo/file", "demo/other/below/copy")
        assert fs.cat_file("demo/other/below/copy") == data
    assert fs.info("demo/other/below/copy")["mode"] & 0o777 == 0o700
    with pytest.raises(OSError, match="zone: only a copy") as refused:
        fs.mv("demo/file", "demo/other/moved")
    assert refused.value.errno == errno.EXDEV
    assert fs.find("demo") == ["demo/file", "demo/other/below/copy"]
    fs.rm("demo/other", recursive=True)
    assert fs.ls("demo", detail=False) == ["demo/file"]
