"""What an installed wheel has."""

import importlib.metadata
import importlib.resources
import pathlib

from support import run_python

import farshore


def test_one_wheel_serves_all_versions_of_python() -> None:
    assert "-cp311-abi3-" in "-" + (importlib.metadata.distribution("farshore").read_text("WHEEL") or "").replace("Tag: ", "-")
    assert importlib.metadata.version("farshore") == farshore.__version__


def test_the_stubs_agree_with_the_extension_module(tmp_path: pathlib.Path) -> None:
    assert importlib.resources.files("farshore").joinpath("py.typed").is_file()
    settings = str(pathlib.Path(__file__).parents[1] / "pyproject.toml")
    assert "Success" in run_python("import sys, mypy.stubtest; sys.exit(mypy.stubtest.main())", "--mypy-config-file", settings, "farshore._native")
