"""Runs one load of bench/python, and prints its rate.

usage: python_reads.py LOAD DIRECTORY [CACHE]    DIRECTORY is one of a mount, or a URL
"""

import os
import random
import sys
import time
from collections.abc import Callable
from typing import IO

from farshore import FarshoreFileSystem

Opener = Callable[[str], IO[bytes]]


def stream(opener: Opener) -> float:
    buffer, total = bytearray(1 << 20), 0
    with opener("large") as file:
        while count := file.readinto(buffer):
            total += count
    return total / 1e6


def at_random(opener: Opener) -> float:
    with opener("random") as file:
        # No two reads share a page, so the kernel answers none of them for the mount.
        places = range(0, file.seek(0, os.SEEK_END), 128 << 10)
        for place in random.Random(0).sample(places, len(places)):
            file.seek(place)
            assert len(file.read(4096)) == 4096
    return len(places)


def small_files(opener: Opener) -> float:
    count = int(os.environ["BENCH_FILES"])
    for number in range(count):
        with opener(f"small/{number}") as file:
            assert len(file.read()) == 100_000
    return count


def main(load: str, directory: str, cache: str = "") -> None:
    opens = open
    if directory.startswith("farshore://"):
        fs = FarshoreFileSystem(cache_dir=cache or (), background_jobs=False)
        # The mount has connected before the time starts too.
        fs.ls(directory)
        opens = fs.open
    begun = time.perf_counter()
    amount = {"stream": stream, "random": at_random, "small": small_files}[load](lambda name: opens(f"{directory}/{name}", "rb"))
    print(round(amount / (time.perf_counter() - begun)))


if __name__ == "__main__":
    main(*sys.argv[1:])
