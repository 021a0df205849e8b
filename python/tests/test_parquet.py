"""pandas, pyarrow, zarr and fsspec's own caches. The examples of the page use some of them too."""

import io
import os
import pathlib

import fsspec
import numpy
import pandas
import pyarrow
import pyarrow.dataset
import pyarrow.parquet
import pytest
import zarr
from support import operate

from farshore import FarshoreFileSystem

ROWS = 300_000
FRAME = pandas.DataFrame({"id": range(ROWS), "part": [row % 3 for row in range(ROWS)], "text": [f"ünï {row}" for row in range(ROWS)]})


def test_pandas_writes_a_file_that_others_read(token: str, top: str) -> None:
    url, options = f"farshore://{top}/new/table.parquet", {"token": token}
    FRAME.to_parquet(url, storage_options=options, row_group_size=50_000)
    assert pandas.read_parquet(url, storage_options=options).equals(FRAME)
    operate(f"cp {top.replace('/', ':/')}/new/table.parquet copy.parquet")
    assert pandas.read_parquet("copy.parquet").equals(FRAME)
    with pytest.raises(FileNotFoundError):
        pandas.read_parquet(url + "-not", storage_options=options)


def test_pandas_reads_some_partitions_and_columns(token: str, top: str) -> None:
    url, options = f"farshore://{top}/table", {"token": token}
    FRAME.to_parquet(url, storage_options=options, partition_cols=["part"])
    some = pandas.read_parquet(url, storage_options=options, columns=["id"], filters=[("part", "=", 1)])
    assert sorted(some["id"]) == list(range(1, ROWS, 3))


def test_pandas_writes_compressed_text(token: str, top: str) -> None:
    url, options = f"farshore://{top}/table.csv.gz", {"token": token}
    FRAME.head(1000).to_csv(url, storage_options=options, index=False)
    assert pandas.read_csv(url, storage_options=options).equals(FRAME.head(1000))


def test_the_threads_of_pyarrow_write_replace_and_scan_a_dataset(fs: FarshoreFileSystem, top: str) -> None:
    table = pyarrow.Table.from_pandas(FRAME)
    for _ in range(2):
        pyarrow.dataset.write_dataset(
            table, top, filesystem=fs, format="parquet", partitioning=["part"], partitioning_flavor="hive", existing_data_behavior="delete_matching"
        )
    assert fs.ls(top) == [f"{top}/part={part}" for part in range(3)]
    scanned = pyarrow.dataset.dataset(top, filesystem=fs, partitioning="hive").to_table().sort_by("id")
    assert scanned["text"].to_pylist() == table["text"].to_pylist()


def test_pyarrow_reads_one_row_group(fs: FarshoreFileSystem, top: str) -> None:
    pyarrow.parquet.write_table(pyarrow.Table.from_pandas(FRAME), f"{top}/t", filesystem=fs, row_group_size=50_000)
    with pyarrow.parquet.ParquetFile(f"{top}/t", filesystem=fs) as file:
        assert file.read_row_group(4, columns=["id"])["id"].to_pylist() == list(range(200_000, 250_000))


def test_pandas_writes_into_an_open_file_and_not_to_the_local_disk(fs: FarshoreFileSystem, top: str) -> None:
    os.makedirs(top)
    with fs.open(f"{top}/table.parquet", "wb") as file:
        assert getattr(file, "name", None) == f"{top}/table.parquet"
        assert not isinstance(file, io.BufferedWriter), "pandas 2.3 and 3.0 would open its name as a local path"
        assert not file.readable()
        with pytest.raises(io.UnsupportedOperation):
            file.read()
        FRAME.to_parquet(file)
    with fs.open(file.path) as written:
        assert pandas.read_parquet(written).equals(FRAME)
    assert os.listdir(top) == []


def test_zarr_writes_and_reads_an_array(token: str, top: str) -> None:
    url, options = f"farshore://{top}/array", {"token": token}
    zarr.open_array(url, mode="w", shape=(100,), chunks=(30,), dtype="i4", storage_options=options)[:] = numpy.arange(100)
    array = zarr.open(url, mode="r", storage_options=options)
    assert isinstance(array, zarr.Array) and numpy.array_equal(array[25:35], numpy.arange(25, 35))


@pytest.mark.parametrize("cache", ["blockcache", "filecache", "simplecache"])
def test_the_caches_of_fsspec_read_a_file(fs: FarshoreFileSystem, token: str, top: str, cache: str, tmp_path: pathlib.Path) -> None:
    data, options = os.urandom(6 << 20), {"farshore": {"token": token}, cache: {"cache_storage": str(tmp_path / cache)}}
    fs.pipe_file(f"{top}/file", data)
    for start in (5 << 20, 3):
        with fsspec.open(f"{cache}::farshore://{top}/file", **options) as file:
            file.seek(start)
            assert file.read(1 << 20) == data[start : start + (1 << 20)]
    assert len(os.listdir(tmp_path / cache)) > 0
