"""What the cases of both protocols share. `mod.rs` starts the servers, and names them in the environment."""

import os
import random
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlsplit

URLS = os.environ["URLS"].split()
LOGIN = (os.environ["LOGIN"], os.environ["SECRET"])
MOUNT = Path("mount-a")
MIB = 1 << 20


def keys_of(token):
    """The pair of keys that `farshore token keys` has printed."""
    return tuple(line.split("=", 1)[1] for line in Path(f"{token}.keys").read_text().split())


def content(name, size=None):
    source = random.Random(name)
    return source.randbytes(source.randrange(1, 300_000) if size is None else size)


def wait_for(what, look, seconds=60):
    end = time.monotonic() + seconds
    while not look():
        assert time.monotonic() < end, f"waited in vain for {what}"
        time.sleep(0.1)


def at_once(work, items):
    with ThreadPoolExecutor(len(items)) as pool:
        return list(pool.map(work, items))


def send(url, data):
    """Opens a connection and sends these bytes, whatever they are."""
    address = urlsplit(url)
    connection = socket.create_connection((address.hostname, address.port), timeout=90)
    connection.sendall(data)
    return connection


def answer_to(connection):
    """All that comes until the server closes the connection."""
    with connection, connection.makefile("rb") as stream:
        return stream.read()


def write_until_enough(put):
    """Writes new names through every server until the test says so. Returns the names that were acknowledged."""
    names, turn = [], threading.Lock()

    def write(numbered):
        for count in range(1_000_000):
            if Path("enough").exists():
                return
            name = f"w{numbered[0]}-{count}"
            if put(numbered[1], name, content(name)):
                with turn, open("acknowledged", "a") as log:
                    names.append(name)
                    print(numbered[1], name, file=log)
            time.sleep(0.05)

    at_once(write, list(enumerate(URLS)))
    return names
