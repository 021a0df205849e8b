"""Uses a tree through two mounts until a file `stop` appears, and checks every result. Prints the longest round in seconds."""

import fcntl
import itertools
import mmap
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

one, other, signals = (Path(path) for path in sys.argv[1:])
longest = 0.0


def rounds():
    global longest
    for number in itertools.count(1):
        began = time.monotonic()
        yield number
        longest = max(longest, time.monotonic() - began)
        if (signals / "stop").exists():
            return
        time.sleep(0.05)


def count_under_a_lock(mount):
    with open(mount / "a/counter", "r+b", 0) as file:
        done = 0
        for _ in rounds():
            fcntl.flock(file, fcntl.LOCK_EX)
            os.pwrite(file.fileno(), b"%9d" % (int(os.pread(file.fileno(), 9, 0)) + 1), 0)
            fcntl.flock(file, fcntl.LOCK_UN)
            done += 1
    return done


def append():
    with open(one / "a/b/log", "ab", 0) as file:
        for number in rounds():
            file.write(b"%d\n" % number)
            os.fsync(file.fileno())
            assert (other / "a/b/log").read_text().split() == [str(line + 1) for line in range(number)]


def write_mapped():
    with open(one / "a/b/mapped", "w+b") as file:
        file.truncate(9)
        with mmap.mmap(file.fileno(), 9) as pages:
            for number in rounds():
                assert number == 1 or int(pages[:]) == number - 1
                pages[:] = b"%9d" % number
    assert int((other / "a/b/mapped").read_bytes()) == number


def publish():
    for number in rounds():
        (other / "a/b/draft").write_text(str(number))
        (other / "a/b/draft").rename(other / "c/published")
        assert (one / "c/published").read_text() == str(number)


(one / "a/counter").write_text("0")
with ThreadPoolExecutor(5) as pool:
    counters = [pool.submit(count_under_a_lock, mount) for mount in (one, other)]
    others = [pool.submit(work) for work in (append, write_mapped, publish)]
for work in others:
    work.result()
assert sum(counter.result() for counter in counters) == int((one / "a/counter").read_text())
print(f"{longest:.2f}")
