"""An encrypted volume, whose keys are in the directory `keys`, and the caches."""

import itertools
import multiprocessing
import pathlib
import subprocess
from collections.abc import Iterator

import pytest
from support import LONG, content, paused, run_python, wait_for

from farshore import FarshoreFileSystem

KEY = "keys/key.pem"
TEXT = b"a secret in plain text " * 10_000


@pytest.fixture
def fs(token: str) -> FarshoreFileSystem:
    return FarshoreFileSystem(token, encryption_key=KEY)


@pytest.fixture
def member(tmp_path: pathlib.Path) -> Iterator[pathlib.Path]:
    """The directory of the one member of the cache group `g`."""
    with subprocess.Popen(["farshore", "cache", "demo", "--cache-group", "g", "--cache-dir", tmp_path], stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout and "is cached here" in process.stdout.readline()
            yield tmp_path
        finally:
            process.kill()


def blocks(cache: pathlib.Path) -> list[bytes]:
    files = [file for file in cache.rglob("*") if not file.name.startswith(".") and file.is_file()]
    return [data for data in map(pathlib.Path.read_bytes, files) if b"FSBC" in data]


@pytest.mark.parametrize("key", [None, "keys/other.pem", "keys/none.pem"])
def test_only_the_key_opens_the_volume(token: str, key: str | None) -> None:
    with pytest.raises(PermissionError, match="key"):
        FarshoreFileSystem(token, encryption_key=key).ls("demo")


def test_a_key_may_have_a_passphrase(fs: FarshoreFileSystem, token: str, top: str) -> None:
    fs.pipe_file(f"{top}/file", b"text")
    subprocess.run(["openssl", "pkey", "-in", KEY, "-aes256", "-passout", "pass:words", "-out", "hidden.pem"], check=True)
    program = "import farshore, sys; print(farshore.FarshoreFileSystem(encryption_key='hidden.pem').cat(sys.argv[1]))"
    assert run_python(program, f"{top}/file", FARSHORE_TOKEN=token, FARSHORE_RSA_PASSPHRASE="words") == "b'text'\n"


def test_forked_writers_encrypt_and_the_cache_has_no_plain_text(fs: FarshoreFileSystem, token: str, top: str, tmp_path: pathlib.Path) -> None:
    fs.pipe_file(f"{top}/parent", TEXT)
    children = [multiprocessing.get_context("fork").Process(target=fs.pipe_file, args=[f"{top}/{name}", TEXT]) for name in "ab"]
    for child in children:
        child.start()
        child.join(LONG)
    reader = FarshoreFileSystem(token, encryption_key=KEY, cache_dir=tmp_path)
    assert list(reader.cat(f"{top}/*").values()) == [TEXT] * 3
    wait_for(lambda: len(blocks(tmp_path)) == 3)
    assert not any(b"a secret" in block for block in blocks(tmp_path))


def test_a_cache_group_serves_a_program_while_no_bucket_answers(fs: FarshoreFileSystem, token: str, top: str, member: pathlib.Path) -> None:
    first, second = (FarshoreFileSystem(token, encryption_key=KEY, cache_group="g", read_only=True, call_timeout=seconds) for seconds in (60, 61))
    numbers = itertools.count(10)

    def read_through_the_member(client: FarshoreFileSystem) -> int:
        """Reads new files until the member has one, since a client learns of members in the background. A file's size tells its number."""
        read: set[int] = set()

        def cached() -> set[int]:
            return read & {len(block) // 10_000 for block in blocks(member)}

        def read_another() -> set[int]:
            read.add(number := next(numbers))
            fs.pipe_file(f"{top}/{number}", content(number * 10_000))
            client.cat_file(f"{top}/{number}")
            return cached()

        wait_for(read_another)
        return min(cached())

    read_through_the_member(second)
    number = read_through_the_member(first)
    with paused("bucket"):
        assert second.cat_file(f"{top}/{number}") == content(number * 10_000)
