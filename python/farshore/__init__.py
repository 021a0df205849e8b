"""Volumes of Farshore as an fsspec file system, with URLs of the form ``farshore://VOLUME/PATH``."""

from farshore._files import FarshoreFile
from farshore._filesystem import FarshoreFileSystem
from farshore._native import __version__

__all__ = ["FarshoreFile", "FarshoreFileSystem", "__version__"]
