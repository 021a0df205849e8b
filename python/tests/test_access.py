"""Tokens and options."""

import errno
import math
import os
import pathlib
import tomllib
from typing import Any

import pytest
from support import PRIMARY, make_token, operate, wait_for

from farshore import FarshoreFileSystem


def test_a_token_limits_what_a_program_can_do(fs: FarshoreFileSystem, top: str) -> None:
    fs.pipe_file(f"{top}/file", b"text")
    team = FarshoreFileSystem(make_token(f"--read-write --subdir {top.removeprefix('demo')}")[0])
    assert team.ls("demo") == ["demo/file"] and team.cat_file("demo/../../file") == b"text"
    appender = FarshoreFileSystem(make_token("--append")[0])
    appender.cp_file(f"{top}/file", f"{top}/copy")
    with pytest.raises(PermissionError):
        appender.rm(f"{top}/copy")
    with pytest.raises(PermissionError):
        appender.cp_file(f"{top}/file", f"{top}/copy")
    assert fs.ls(top) == [f"{top}/copy", f"{top}/file"]
    for reader in [FarshoreFileSystem(make_token("--read-only")[0]), FarshoreFileSystem(*fs.storage_args, read_only=True)]:
        assert reader.cat_file(f"{top}/copy") == b"text"
        with pytest.raises(OSError) as raised:
            reader.touch(f"{top}/new")
        assert raised.value.errno == errno.EROFS


def test_a_revoked_token_ends_a_running_client(top: str) -> None:
    file, token_id = make_token("--read-write")
    fs = FarshoreFileSystem(file)
    fs.touch(f"{top}/file")
    operate(f"token revoke demo {token_id}")

    def is_refused() -> bool:
        try:
            fs.touch(f"{top}/file")
        except PermissionError:
            return True
        return False

    wait_for(is_refused)
    with pytest.raises(PermissionError):
        FarshoreFileSystem(file, read_only=True).exists(top)


def test_all_options_are_taken_together(token: str, top: str, tmp_path: pathlib.Path) -> None:
    with open(os.environ["FARSHORE_TOPOLOGY"], "rb") as topology:
        node = tomllib.load(topology)["region"][PRIMARY]["nodes"][0]["listen"]
    options: dict[str, Any] = {"region": PRIMARY, "background_jobs": False, "connect_timeout": 300.0, "call_timeout": math.inf}
    options |= {"cache_size": 100 << 20, "cache_group": "python"}
    writer = FarshoreFileSystem(token, nodes=node, consistency="close-to-open", read_only=False, cache_dir=str(tmp_path), **options)
    writer.pipe_file(f"{top}/file", b"text")
    reader = FarshoreFileSystem(token, nodes=[node], consistency="region", read_only=True, cache_dir=[tmp_path], **options)
    assert reader.cat_file(f"{top}/file") == b"text"


@pytest.mark.parametrize(
    ("options", "exception", "words"),
    [
        ({"token": None}, ValueError, "FARSHORE_TOKEN"),
        ({"token": "./none.token"}, PermissionError, "none.token"),
        ({"region": "mars"}, ValueError, "eu-west"),
        ({"consistency": "eventual"}, ValueError, "close-to-open"),
        ({"nodes": "no-port"}, ValueError, "HOST:PORT"),
        ({"call_timeout": math.nan}, ValueError, "call_timeout"),
        ({"call_timeout": 0}, ValueError, "call_timeout"),
        ({"cache_size": -1}, ValueError, "cache_size"),
        ({"metadata_cache": -1}, ValueError, "metadata_cache"),
        ({"cache_directory": "x"}, TypeError, "cache_directory"),
    ],
)
def test_a_wrong_option_is_named(token: str, options: dict[str, Any], exception: type[Exception], words: str) -> None:
    with pytest.raises(exception, match=words):
        FarshoreFileSystem(**{"token": token, **options}).exists("demo/file")


def test_a_wrong_volume_is_not_a_missing_file(fs: FarshoreFileSystem) -> None:
    with pytest.raises(PermissionError, match="volume"):
        fs.exists("other/file")
