"""Writes the files of a directory into a volume one after the other, or reads them from there. The part `doors` of bench/far runs it.

usage: python_door.py put|get DIRECTORY VOLUME/PATH REGION
"""

import sys
from pathlib import Path

from farshore import FarshoreFileSystem


def main(verb: str, directory: str, path: str, region: str) -> None:
    fs = FarshoreFileSystem(region=region, background_jobs=False)
    for file in Path(directory).iterdir():
        with fs.open(f"{path}/{file.name}", "wb" if verb == "put" else "rb") as stored:
            length = stored.write(file.read_bytes()) if verb == "put" else len(stored.read())
        assert length == file.stat().st_size


if __name__ == "__main__":
    main(*sys.argv[1:])
