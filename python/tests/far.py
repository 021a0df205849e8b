"""A program in the mirror's region, for a scenario that puts a slow link between the regions and then loses the primary.

usage: far.py VOLUME write|read    The token is VOLUME.token.
"""

import multiprocessing
import sys

from support import MIRROR, content

from farshore import FarshoreFileSystem

VOLUME = sys.argv[1]
FS = FarshoreFileSystem(f"{VOLUME}.token", region=MIRROR if VOLUME == "demo" else None)
SIZES = {f"{VOLUME}/data/{number}": size for number, size in enumerate([0, *[50_000] * 7, 2_500_000])}


def is_whole(path: str) -> bool:
    with FS.open(path) as file:
        return file.read() == content(SIZES[path])


if __name__ == "__main__":
    if sys.argv[2] == "write":
        with FS.transaction:
            FS.pipe({path: content(size) for path, size in SIZES.items()})
    with multiprocessing.get_context("fork").Pool(2) as workers:
        print(sum(workers.map(is_whole, FS.find(f"{VOLUME}/data"))), "files")
