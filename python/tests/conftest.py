import secrets

import pytest
from support import make_token

from farshore import FarshoreFileSystem


@pytest.fixture(scope="session")
def token() -> str:
    return make_token("--read-write")[0]


@pytest.fixture
def fs(token: str) -> FarshoreFileSystem:
    return FarshoreFileSystem(token)


@pytest.fixture
def top(fs: FarshoreFileSystem) -> str:
    """An empty directory of the test's own."""
    path = f"demo/{secrets.token_hex(4)}"
    fs.mkdir(path)
    return path
