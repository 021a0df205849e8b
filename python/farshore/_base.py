"""fsspec's base class. It has no type hints, so `_base.pyi` gives them to the methods that the file system inherits."""

from fsspec.spec import AbstractFileSystem as Base

__all__ = ["Base"]
