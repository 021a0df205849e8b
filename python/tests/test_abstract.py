"""All the tests that fsspec offers to its implementations."""

import pytest
from fsspec.tests import abstract
from fsspec.tests.abstract import copy, get, pipe, put
from fsspec.tests.abstract.open import AbstractOpenTests

from farshore import FarshoreFileSystem


class Fixtures(abstract.AbstractFixtures):
    @pytest.fixture
    def fs(self, token: str) -> FarshoreFileSystem:
        return FarshoreFileSystem(token)

    @pytest.fixture
    def fs_path(self, top: str) -> str:
        return top


class TestCopy(copy.AbstractCopyTests, Fixtures):
    pass


class TestGet(get.AbstractGetTests, Fixtures):
    pass


class TestPut(put.AbstractPutTests, Fixtures):
    pass


class TestPipe(pipe.AbstractPipeTests, Fixtures):
    pass


class TestOpen(AbstractOpenTests, Fixtures):
    pass


def test_no_suite_is_left_out() -> None:
    offered = {suite for name, suite in vars(abstract).items() if name.endswith("Tests")}
    assert offered == {suite.__bases__[0] for suite in Fixtures.__subclasses__()}
