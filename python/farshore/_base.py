"""fsspec's base classes. They have no type hints, so `_base.pyi` gives them to the methods that are inherited."""

from fsspec.spec import AbstractBufferedFile as BaseFile
from fsspec.spec import AbstractFileSystem as Base

__all__ = ["Base", "BaseFile"]
