"""Open files. They are Python's own buffered files, over a raw file of a volume."""

from __future__ import annotations

import errno
import io
import os
from typing import TYPE_CHECKING, Any, Self

from farshore import _connections, _native
from farshore._base import BaseFile

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer, WriteableBuffer

    from farshore._filesystem import FarshoreFileSystem

# The client library reads ahead by itself, and a larger buffer would only slow down random reads.
READ_BUFFER = 8 << 10
# The most bytes that a read reserves without asking for the file's length, which may have shrunk since the open.
UNASKED_MAX = 4 << 20
WRITE_BUFFER = 1 << 20


class RawFile(io.RawIOBase):
    """A handle with a position. In a forked child, a file that is only read opens itself again."""

    def __init__(self, fs: FarshoreFileSystem, name: str, mode: str, opened: tuple[_native.Handle, _native.Attributes]) -> None:
        self.fs, self.name, self.mode = fs, name, mode
        self._handle, self.attributes = opened
        self._position = self.attributes.size if "a" in mode else 0

    def _own_handle(self) -> _native.Handle:
        if self._handle.inherited and not self.writable():
            self._handle, self.attributes = reopen(self.fs, self.name, self.attributes.ino)
        return self._handle

    def readable(self) -> bool:
        return "r" in self.mode or "+" in self.mode

    def writable(self) -> bool:
        return self.mode != "rb"

    def seekable(self) -> bool:
        return True

    def size(self) -> int:
        return self._own_handle().size()

    def tell(self) -> int:
        return self._position

    def seek(self, offset: int, whence: int = os.SEEK_SET, /) -> int:
        if whence == os.SEEK_CUR:
            offset += self._position
        elif whence == os.SEEK_END:
            offset += self.size()
        elif whence != os.SEEK_SET:
            raise ValueError(f"whence is {whence}; it must be 0, 1 or 2")
        if offset < 0:
            raise OSError(errno.EINVAL, "the position is before the start of the file", self.name)
        self._position = offset
        return offset

    def _read_handle(self) -> _native.Handle:
        if not self.readable():
            raise io.UnsupportedOperation("read")
        return self._own_handle()

    def readinto(self, buffer: WriteableBuffer, /) -> int:
        with memoryview(buffer) as view, view.cast("B") as target:
            count = self._read_handle().readinto(self._position, target)
        self._position += count
        return count

    def readall(self) -> bytes:
        handle, size = self._read_handle(), self.attributes.size
        # Most files keep the length that they had at the open, and a read at their end is faster than a question for the length.
        if self.writable() or size - self._position > UNASKED_MAX or handle.read(size, 1):
            size = self.size()
        data = handle.read(self._position, max(size - self._position, 0))
        self._position += len(data)
        return data

    def write(self, data: ReadableBuffer, /) -> int:
        try:
            with memoryview(data) as view, view.cast("B") as source:
                count = self._handle.write(self._position, source)
        finally:
            # An interrupted write closes its handle.
            if self._handle.closed:
                self.close()
        self._position += count
        return count

    def abandon(self) -> None:
        """Closes the file without waiting. A buffered file above it then drops what it has not written."""
        self._handle.close(wait=False)
        self.close()

    def truncate(self, size: int | None = None, /) -> int:
        size = self._position if size is None else size
        self._handle.truncate(size)
        return size

    def fsync(self) -> None:
        if self.writable():
            self._handle.fsync()

    def close(self) -> None:
        super().close()
        self._handle.close(wait=self.writable())

    def leave_to_parent(self) -> None:
        """In a forked child, makes sure that closing does not write the parent's buffer a second time."""
        if self._handle.inherited:
            self.abandon()


def reopen(fs: FarshoreFileSystem, name: str, ino: int) -> tuple[_native.Handle, _native.Attributes]:
    """Opens a file for reading that another process has open. Fails if its name now leads to another file."""
    volume, path = fs._locate(name)
    handle, attributes = volume.open(path, "rb")
    if attributes.ino != ino:
        raise OSError(errno.ESTALE, "the file was replaced after another process had opened it; open it again", name)
    return handle, attributes


class FarshoreFile(io.BufferedIOBase):
    """An open file of a volume, as ``FarshoreFileSystem.open`` returns it in a binary mode.

    Written data is durable, and other clients see it at their next open, when ``close`` or ``fsync`` has returned.
    """

    raw: RawFile

    def __enter__(self) -> Self:
        super().__enter__()
        return self

    @property
    def fs(self) -> FarshoreFileSystem:
        return self.raw.fs

    @property
    def path(self) -> str:
        return self.raw.name

    @property
    def size(self) -> int:
        """The file's present length in bytes."""
        self.flush()
        return self.raw.size()

    def fsync(self) -> None:
        """Commits all that was written."""
        self.flush()
        self.raw.fsync()


class Reader(FarshoreFile, io.BufferedReader):
    raw: RawFile

    def __reduce__(self) -> tuple[Any, ...]:
        return _unpickle, (self.fs, self.path, self.raw.attributes.ino, self.tell())

    def __reduce_ex__(self, protocol: object) -> tuple[Any, ...]:
        return self.__reduce__()


def _unpickle(fs: FarshoreFileSystem, name: str, ino: int, position: int) -> Reader:
    file = Reader(RawFile(fs, name, "rb", reopen(fs, name, ino)), READ_BUFFER)
    file.seek(position)
    return file


class BlockReader(BaseFile):
    """A file that reads through one of fsspec's caches, which ``blockcache::`` puts into it."""

    def __init__(self, raw: RawFile, block_size: int | None) -> None:
        self._raw = raw
        super().__init__(raw.fs, raw.name, block_size=block_size or "default", cache_type="none", size=raw.attributes.size)

    def _fetch_range(self, start: int, end: int) -> bytes:
        return self._raw._own_handle().read(start, max(end - start, 0))

    def close(self) -> None:
        super().close()
        self._raw.close()


class Writable(FarshoreFile):
    """What the files that can be written share. In a transaction such a file has a hidden name until ``commit``."""

    target: str | None = None

    def close(self) -> None:
        self.raw.leave_to_parent()
        super().close()

    def commit(self) -> None:
        self.close()
        if self.target is not None:
            self.fs._rename(self.path, self.target, replace="x" not in self.raw.mode)
            self.target = None

    def discard(self) -> None:
        self.raw.abandon()
        if self.target is not None:
            self.fs.rm_file(self.path)
            self.target = None


class Writer(Writable, io.BufferedRandom):
    """It is no ``BufferedWriter``, because pandas takes the name of one for a local path, and writes there instead."""

    raw: RawFile

    def __init__(self, raw: RawFile, buffer_size: int) -> None:
        # The base class accepts only a readable file.
        mode, raw.mode = raw.mode, "r+b"
        try:
            super().__init__(raw, buffer_size)
        finally:
            raw.mode = mode


class Updater(Writable, io.BufferedRandom):
    raw: RawFile


def buffered(raw: RawFile, buffer_size: int | None, target: str | None) -> FarshoreFile:
    if not raw.writable():
        return Reader(raw, buffer_size or READ_BUFFER)
    file = Updater(raw, buffer_size or READ_BUFFER) if raw.readable() else Writer(raw, buffer_size or WRITE_BUFFER)
    file.target = target
    _connections.commit_at_exit(file)
    return file
