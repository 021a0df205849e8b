"""The file system. Its paths are ``VOLUME/PATH``, as those of s3fs begin with a bucket."""

import contextlib
import datetime
import errno
import os
import secrets
import shutil
from collections.abc import Callable, Iterator, Sequence
from glob import has_magic
from typing import Any, Literal, TypeAlias, TypeVar, overload

from fsspec.utils import stringify_path

from farshore import _connections, _files, _native
from farshore._base import Base

Path: TypeAlias = str | os.PathLike[str]
Info: TypeAlias = dict[str, Any]
T = TypeVar("T")

SCHEME = "farshore://"
MODES = {"".join(sorted(kind + update + "b")): kind + update + "b" for kind in "rwxa" for update in ("", "+")}
MISSING = (FileNotFoundError, NotADirectoryError)


class FarshoreFileSystem(Base):
    """Volumes of Farshore, without a mount. It connects at its first call, and can be used by threads, forked and pickled.

    Parameters
    ----------
    token: the file that ``farshore token create`` has written. The default is ``$FARSHORE_TOKEN``.
    nodes: the nodes to ask first, as ``HOST:PORT,HOST:PORT``. The default is those in the token file.
    region: the region in which the program runs, whose bucket and metadata it uses. The default is the primary's.
    consistency: what a client in a ``region`` sees of other regions. The default is close-to-open.
    read_only: refuses all changes.
    cache_dir: one or more directories for a cache on disk, which processes and mounts may share.
    cache_size: the most bytes in that cache.
    metadata_cache: the most files whose names and attributes a process keeps in memory. With 0 every open asks the cluster.
    cache_group: a cache group to read from.
    encryption_key: the file with an RSA key of an encrypted volume.
    background_jobs: whether the process also copies blocks between regions, as a mount does. Child processes never do.
    connect_timeout: the seconds that connecting may take.
    call_timeout: the seconds for which a call waits without progress. ``math.inf`` sets no limit.
    asynchronous, use_listings_cache, listings_expiry_time, max_paths: options that libraries pass to every file system of fsspec. This
        one is synchronous and keeps no listings, whatever they say.
    """

    protocol = "farshore"

    def __init__(
        self,
        token: Path | None = None,
        *,
        nodes: str | Sequence[str] = (),
        region: str | None = None,
        consistency: Literal["close-to-open", "region"] | None = None,
        read_only: bool = False,
        cache_dir: Path | Sequence[Path] = (),
        cache_size: int = 10 << 30,
        cache_group: str | None = None,
        encryption_key: Path | None = None,
        background_jobs: bool = True,
        connect_timeout: float = 60,
        call_timeout: float = 60,
        asynchronous: bool = False,
        use_listings_cache: bool = False,
        listings_expiry_time: float | None = None,
        max_paths: int | None = None,
        metadata_cache: int | None = None,
    ) -> None:
        super().__init__()
        token = token or os.environ.get("FARSHORE_TOKEN")
        if not token:
            raise ValueError("there is no token; pass token= or set FARSHORE_TOKEN to the file that `farshore token create` writes")
        for name, seconds in (("connect_timeout", connect_timeout), ("call_timeout", call_timeout)):
            if not seconds > 0:
                raise ValueError(f"{name} is {seconds}; it must be a number of seconds above 0")
        if cache_size < 0:
            raise ValueError(f"cache_size is {cache_size}; it must be a number of bytes")
        if metadata_cache is not None and not 0 <= metadata_cache < 1 << 32:
            raise ValueError(f"metadata_cache is {metadata_cache}; it must be a number of files below 4294967296")
        cache_dirs = [cache_dir] if isinstance(cache_dir, str | os.PathLike) else cache_dir
        # The paths are absolute because the program may change its directory, and the client reads its token file again and again.
        self._settings = _connections.Settings(
            token=os.path.abspath(token) if os.path.lexists(token) else os.fspath(token),
            nodes=nodes if isinstance(nodes, str) else ",".join(nodes),
            region=region,
            consistency=consistency,
            read_only=read_only,
            cache_dirs=tuple(map(os.path.abspath, cache_dirs)),
            cache_size=cache_size,
            metadata_cache=metadata_cache,
            cache_group=cache_group,
            encryption_key=None if encryption_key is None else os.path.abspath(encryption_key),
            background_jobs=background_jobs,
            connect_timeout=connect_timeout,
            call_timeout=call_timeout,
        )

    @classmethod
    def _strip_protocol(cls, path: Any) -> Any:
        if isinstance(path, list):
            return [cls._strip_protocol(one) for one in path]
        return _split_url(stringify_path(path))[1].strip("/")

    @staticmethod
    def _get_kwargs_from_urls(path: str) -> dict[str, str]:
        nodes = _split_url(path)[0]
        return {"nodes": nodes} if nodes else {}

    def _locate(self, path: Path) -> tuple[_native.Connection, str]:
        """Returns the session with a path's volume, and the path inside it."""
        volume, _, inside = self._strip_protocol(path).partition("/")
        if not volume:
            raise ValueError(f"{os.fspath(path)!r} names no volume; write {SCHEME}VOLUME/PATH")
        return _connections.connection(self._settings, volume), "/" + inside

    def _check_one_volume(self, source: Path, target: Path) -> None:
        names = [self._strip_protocol(path) for path in (source, target)]
        if names[0].partition("/")[0] != names[1].partition("/")[0]:
            raise OSError(errno.EXDEV, "the paths are in different volumes, and a token is for one", names[0], None, names[1])

    def _locate_both(self, source: Path, target: Path) -> tuple[_native.Connection, str, str]:
        self._check_one_volume(source, target)
        volume, inside = self._locate(source)
        return volume, inside, self._locate(target)[1]

    def _with_parents(self, path: Path, create: Callable[[], T]) -> T:
        """Runs a call that creates a name. Creates the directories above it if they are missing."""
        try:
            return create()
        except FileNotFoundError:
            self.makedirs(self._parent(path), exist_ok=True)
            return create()

    # Names and attributes

    def _kind(self, path: Path, follow: bool) -> str | None:
        """Returns None only if the path does not exist. fsspec's own methods would say that after any error."""
        volume, inside = self._locate(path)
        try:
            return volume.stat(inside, follow).kind
        except MISSING:
            return None

    def exists(self, path: Path, **kwargs: Any) -> bool:
        return self._kind(path, follow=True) is not None

    def lexists(self, path: Path, **kwargs: Any) -> bool:
        return self._kind(path, follow=False) is not None

    def isdir(self, path: Path) -> bool:
        return self._kind(path, follow=True) == "directory"

    def isfile(self, path: Path) -> bool:
        return self._kind(path, follow=True) == "file"

    def info(self, path: Path, **kwargs: Any) -> Info:
        """Describes a path, and follows a symbolic link at its end."""
        volume, inside = self._locate(path)
        name, own = self._strip_protocol(path), volume.stat(inside, False)
        return _info(name, volume.stat(inside, True), volume.readlink(inside)) if own.kind == "link" else _info(name, own)

    @overload
    def ls(self, path: Path, detail: Literal[False] = False, **kwargs: Any) -> list[str]: ...
    @overload
    def ls(self, path: Path, detail: Literal[True], **kwargs: Any) -> list[Info]: ...
    @overload
    def ls(self, path: Path, detail: bool, **kwargs: Any) -> list[str] | list[Info]: ...
    def ls(self, path: Path, detail: bool = False, **kwargs: Any) -> list[str] | list[Info]:
        """Lists a directory, or the one file at the path. A symbolic link has the type "link" unless it leads to a file."""
        volume, inside = self._locate(path)
        name = self._strip_protocol(path)
        try:
            entries = [(f"{name}/{entry}", attributes) for entry, attributes in volume.scandir(inside)]
        except NotADirectoryError:
            entries = [(name, volume.stat(inside, False))]
        return [self._listed(*entry) for entry in entries] if detail else [name for name, _ in entries]

    def _listed(self, name: str, attributes: _native.Attributes) -> Info:
        if attributes.kind != "link":
            return _info(name, attributes)
        volume, inside = self._locate(name)
        try:
            # A walk must not enter a directory through a link, which may lead in a circle.
            if (followed := volume.stat(inside, True)).kind == "file":
                attributes = followed
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.EACCES):
                raise
        return _info(name, attributes, volume.readlink(inside))

    def walk(self, path: Path, maxdepth: int | None = None, topdown: bool = True, on_error: Any = None, **kwargs: Any) -> Iterator[Any]:
        """As in fsspec, but by default it omits only directories that are gone, so ``find`` and ``glob`` never return a part for the whole."""
        yield from super().walk(path, maxdepth, topdown, on_error or _raise_unless_missing, **kwargs)

    def created(self, path: Path) -> datetime.datetime:
        return datetime.datetime.fromtimestamp(self.info(path)["created"], datetime.UTC)

    def modified(self, path: Path) -> datetime.datetime:
        return datetime.datetime.fromtimestamp(self.info(path)["mtime"], datetime.UTC)

    def chmod(self, path: Path, mode: int) -> None:
        volume, inside = self._locate(path)
        volume.chmod(inside, mode & 0o7777)

    def symlink(self, target: Path, path: Path) -> None:
        """Makes a symbolic link at ``path``. ``target`` is stored as it is, so it does not begin with the volume's name."""
        volume, inside = self._locate(path)
        self._with_parents(path, lambda: volume.symlink(os.fspath(target), inside))

    def touch(self, path: Path, truncate: bool = True, **kwargs: Any) -> None:
        if truncate or not self.exists(path):
            self.open(path, "wb" if truncate else "ab", **kwargs).close()
        else:
            volume, inside = self._locate(path)
            volume.touch(inside)

    def mkdir(self, path: Path, create_parents: bool = True, **kwargs: Any) -> None:
        volume, inside = self._locate(path)
        if create_parents:
            self._with_parents(path, lambda: volume.mkdir(inside))
        else:
            volume.mkdir(inside)

    def makedirs(self, path: Path, exist_ok: bool = False) -> None:
        if exist_ok:
            volume, inside = self._locate(path)
            volume.makedirs(inside)
        else:
            self.mkdir(path)

    # Removing, moving and copying

    def rmdir(self, path: Path) -> None:
        volume, inside = self._locate(path)
        volume.rmdir(inside)

    def rm_file(self, path: Path) -> None:
        volume, inside = self._locate(path)
        volume.unlink(inside)

    def rm(self, path: Path | Sequence[Path], recursive: bool = False, maxdepth: int | None = None) -> None:
        """Removes files, or with ``recursive`` whole trees. It follows no symbolic link. A path that exists is not taken for a pattern."""
        if maxdepth is not None and maxdepth < 1:
            raise ValueError("maxdepth must be at least 1")
        for one in [path] if isinstance(path, str | os.PathLike) else path:
            name = self._strip_protocol(one)
            names = self.glob(name, maxdepth=maxdepth) if has_magic(name) and not self.lexists(name) else [name]
            if not names:
                raise FileNotFoundError(errno.ENOENT, "nothing matches the pattern", name)
            # In this order a directory comes after what is in it.
            for found in sorted(names, reverse=True):
                if recursive and self._kind(found, follow=False) == "directory":
                    self._remove_tree(found, maxdepth)
                else:
                    self.rm_file(found)

    def _remove_tree(self, name: str, maxdepth: int | None) -> None:
        volume, top = self._locate(name)
        if top.rstrip("/").rpartition("/")[2] in ("", ".", ".."):
            raise OSError(errno.EINVAL, "the volume's root and a path that ends in a dot cannot be removed; name what is in it", name)
        directories = [(top, 0)]
        for directory, depth in directories:
            if depth == maxdepth:
                continue
            for entry, attributes in volume.scandir(directory):
                if attributes.kind == "directory":
                    directories.append((f"{directory}/{entry}", depth + 1))
                else:
                    with contextlib.suppress(FileNotFoundError):
                        volume.unlink(f"{directory}/{entry}")
        for directory, _ in reversed(directories):
            volume.rmdir(directory)

    def _rename(self, source: Path, target: Path, replace: bool = True) -> None:
        volume, old, new = self._locate_both(source, target)
        volume.rename(old, new, replace)

    def mv(self, path1: Any, path2: Any, recursive: bool = False, maxdepth: int | None = None, **kwargs: Any) -> None:
        """Moves files or trees, each by one atomic rename. If ``path2`` is a directory or ends in a slash, they go into it."""
        if maxdepth is not None:
            raise ValueError("a directory is moved as a whole; leave maxdepth out")
        if isinstance(path2, list):
            moves = list(zip(path1, path2, strict=True))
        else:
            is_pattern = not isinstance(path1, list) and has_magic(stringify_path(path1)) and not self.lexists(path1)
            sources = self.glob(path1) if is_pattern else self._strip_protocol(path1 if isinstance(path1, list) else [path1])
            target = self._strip_protocol(path2)
            if is_pattern and not sources:
                raise FileNotFoundError(errno.ENOENT, "nothing matches the pattern", self._strip_protocol(path1))
            for source in sources:
                self._check_one_volume(source, target)
            goes_into = is_pattern or isinstance(path1, list) or stringify_path(path2).endswith("/") or self.isdir(target)
            moves = [(source, f"{target}/{source.rpartition('/')[2]}" if goes_into and source != target else target) for source in sources]
            if len({target for _, target in moves}) < len(moves):
                raise FileExistsError(errno.EEXIST, "two of the files have the same name, and one would replace the other", target)
        for source, target in moves:
            volume, old, _ = self._locate_both(source, target)
            volume.stat(old, False)
            self.makedirs(self._parent(target), exist_ok=True)
            self._rename(source, target)

    def cp_file(self, path1: Path, path2: Path, **kwargs: Any) -> None:
        """Copies a file. The copy appears in one step. It usually shares its blocks with the original."""
        volume, source, target = self._locate_both(path1, path2)
        kind = volume.stat(source, False).kind
        if kind == "link":
            kind = volume.stat(source, True).kind
        elif kind == "file" and self._clone(volume, (source, target), path1, path2):
            return
        if kind == "directory":
            self.makedirs(path2, exist_ok=True)
            return
        if self.exists(path2) and self.info(path1)["ino"] == self.info(path2)["ino"]:
            raise shutil.SameFileError(f"{os.fspath(path1)} and {os.fspath(path2)} are the same file")
        with self.open(path1, "rb") as reader, self.open(path2, "wb") as writer:
            shutil.copyfileobj(reader, writer, _files.WRITE_BUFFER)

    def _clone(self, volume: _native.Connection, inside: tuple[str, str], path1: Path, path2: Path) -> bool:
        """Returns False if the volume or the token allows no clones. Where zones rule a clone out, it copies the bytes."""
        source, target = inside
        try:
            self._with_parents(path2, lambda: volume.clone_file(source, target))
        except OSError as error:
            if error.errno in (errno.EOPNOTSUPP, errno.EACCES) or (error.errno == errno.EXDEV and volume.only_appends):
                return False
            if error.errno not in (errno.EEXIST, errno.EXDEV):
                raise
            self._replace_by_copy(volume, path1, path2)
        return True

    def _replace_by_copy(self, volume: _native.Connection, path1: Path, path2: Path) -> None:
        name = _aside(volume, self._strip_protocol(path2))
        _, source, aside = self._locate_both(path1, name)
        try:
            try:
                volume.clone_file(source, aside)
            except OSError as error:
                if error.errno != errno.EXDEV:
                    raise
                with self.open(path1, "rb") as reader, self.open(name, "xb") as writer:
                    # As a clone, it has the source's mode without the umask, which shows in the mode of a new file.
                    usual = volume.stat(aside, False).mode & 0o666
                    volume.chmod(aside, volume.stat(source, False).mode & (usual | (usual & 0o444) >> 2))
                    shutil.copyfileobj(reader, writer, _files.WRITE_BUFFER)
            self._rename(name, path2)
        except OSError:
            with contextlib.suppress(FileNotFoundError):
                volume.unlink(aside)
            raise

    # Content

    def _open(
        self, path: Path, mode: str = "rb", block_size: int | None = None, autocommit: bool = True, cache_options: Any = None, **kwargs: Any
    ) -> _files.FarshoreFile | _files.BlockReader:
        """``block_size`` is the size of Python's buffer. The options of fsspec's caches have no effect, since the client has its own."""
        if (known := MODES.get("".join(sorted(mode)))) is None:
            raise ValueError(f"the mode is {mode!r}; it must have one of r, w, x and a, and may have +")
        name, target = self._strip_protocol(path), None
        if not autocommit and known != "rb":
            if known[0] in "ra":
                raise ValueError(f"a transaction can only write whole files, so the mode cannot be {mode!r}")
            name, target = _aside(self._locate(name)[0], name), name
        volume, inside = self._locate(name)
        opened = volume.open(inside, known) if known[0] == "r" else self._with_parents(name, lambda: volume.open(inside, known))
        raw = _files.RawFile(self, name, known, opened)
        # This is how fsspec's `blockcache` asks for a file into which it can put its cache.
        if known == "rb" and kwargs.get("cache_type") == "none" and "size" in kwargs:
            return _files.BlockReader(raw, block_size)
        return _files.buffered(raw, block_size, target)

    def cat_file(self, path: Path, start: int | None = None, end: int | None = None, **kwargs: Any) -> bytes:
        """Returns a file's bytes from ``start`` to before ``end``, which count as in a slice."""
        volume, inside = self._locate(path)
        handle, attributes = volume.open(inside, "rb")
        try:
            first, last, _ = slice(start, end).indices(attributes.size)
            return handle.read(first, max(last - first, 0))
        finally:
            handle.close(wait=False)

    def pipe_file(self, path: Path, value: bytes, mode: str = "overwrite", **kwargs: Any) -> None:
        """Writes a whole file. With the mode "create", exactly one of several writers succeeds."""
        if mode not in ("overwrite", "create"):
            raise ValueError(f'the mode is {mode!r}; it must be "overwrite" or "create"')
        with self.open(path, "xb" if mode == "create" else "wb", **kwargs) as file:
            file.write(value)


def _split_url(url: str) -> tuple[str, str]:
    """Returns the nodes that a URL names, and the rest. Only an address has a colon, a volume's name never."""
    if not url.startswith(SCHEME):
        return "", url
    first, _, rest = url.removeprefix(SCHEME).partition("/")
    return (first, rest) if ":" in first else ("", f"{first}/{rest}")


def _aside(volume: _native.Connection, path: str) -> str:
    """Returns a hidden name in the same directory, for a file that is renamed when it is complete."""
    if volume.only_appends:
        raise PermissionError(errno.EACCES, "an appending token can neither replace a file nor write one in a transaction", path)
    return f"{path.rpartition('/')[0]}/.farshore-new-{secrets.token_hex(8)}"


def _info(name: str, attributes: _native.Attributes, destination: str | None = None) -> Info:
    info = {
        "name": name,
        "type": attributes.kind,
        "size": 0 if attributes.kind == "directory" else attributes.size,
        "islink": destination is not None,
        **{field: getattr(attributes, field) for field in ("mode", "uid", "gid", "ino", "nlink", "mtime", "created", "version")},
    }
    return info if destination is None else {**info, "destination": destination}


def _raise_unless_missing(error: OSError) -> None:
    if not isinstance(error, MISSING):
        raise error
