"""pandas and pyarrow. The examples of the page use them too."""

import pandas
import pyarrow
import pyarrow.dataset
import pyarrow.parquet
import pytest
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
