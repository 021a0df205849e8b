"""dask, whose workers get the file system in a pickle."""

import dask
import dask.bag
import dask.dataframe
import pandas
import pytest

from farshore import FarshoreFileSystem

FRAME = pandas.DataFrame({"id": range(9_000), "part": [row % 3 for row in range(9_000)]})


@pytest.mark.parametrize("scheduler", ["threads", "processes"])
def test_workers_write_replace_and_read_a_table(fs: FarshoreFileSystem, token: str, top: str, scheduler: str) -> None:
    url, options = f"farshore://{top}/table", {"token": token}
    with dask.config.set(scheduler=scheduler, num_workers=2):
        for parts in (4, 3):
            dask.dataframe.from_pandas(FRAME, npartitions=parts).to_parquet(url, storage_options=options, overwrite=True)
        assert len(fs.ls(url)) == 3
        assert dask.dataframe.read_parquet(url, storage_options=options).compute().equals(FRAME)


def test_workers_read_text_in_blocks_that_a_pattern_names(token: str, top: str) -> None:
    url, options = f"farshore://{top}/text/*.csv", {"token": token}
    dask.dataframe.from_pandas(FRAME, npartitions=2).to_csv(url, storage_options=options, index=False)
    table = dask.dataframe.read_csv(url, storage_options=options, blocksize=5_000)
    assert table.npartitions > 2 and table["id"].sum().compute() == FRAME["id"].sum()
    assert dask.bag.read_text(url, storage_options=options).count().compute(scheduler="threads") == len(FRAME) + 2
