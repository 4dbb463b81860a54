"""What a store keeps, reuses, repairs and refuses."""

import json
import shutil
import sqlite3
import zlib
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest
from repeats import ALL, repeated

import planner as pl
from planner.studies.storage.store import Store

FLOWS = Path(__file__).parents[3] / "instances" / "flow_splitting"


def test_a_case_is_solved_once_whatever_it_is_called(write, calls):
    assert pl.study(write([1, 2], axes={"name": ["a", "b"]})).run(1).tally.reused == 2
    pl.study(write([3, 2.0, 1])).run(1)
    assert calls() == [1, 2, 3]
    pl.study(write([1], limits={"gap": "1 %"})).run(1)
    assert calls() == [1, 2, 3, 1]


@pytest.mark.exhaustive
def test_a_changed_sidecar_is_another_case(tmp_path):
    for name in ("moe_dispatch.yaml", "moe_dispatch.csv"):
        shutil.copy(FLOWS / name, tmp_path)

    def run():
        return pl.study(tmp_path / "moe_dispatch.yaml", methods="lpt").run(store=tmp_path / "s.db")

    assert run().tally.solved == run().tally.reused == 1
    assert pl.verify(run()[0].result())
    flows = tmp_path / "moe_dispatch.csv"
    flows.write_text("".join(flows.read_text().splitlines(keepends=True)[:-1]))
    assert run().tally.solved == 1


@repeated(
    ("damage", "least"),
    [
        (lambda raw: raw[: len(raw) * 3 // 4], 20),
        (lambda raw: raw[:-20480] + bytes(8192) + raw[-12288:], 40),
        (lambda raw: bytes(len(raw)), 0),
    ],
    quick=[1],
    in_ci=(1, 2),
    ids=["truncated", "hole", "zeroed"],
)
def test_intact_rows_of_a_damaged_store_are_kept(write, damage, least):
    study = pl.study(write(range(60)))
    store = study.run(1).store
    store.write_bytes(damage(store.read_bytes()))
    run = study.run(1)
    assert least <= run.tally.reused < 60
    assert [entry.row.objective for entry in run] == list(range(50, 110))
    assert Path(f"{store}.damaged").exists()


def execute(path, statement):
    with closing(sqlite3.connect(path)) as db, db:
        db.execute(statement)


def test_an_edited_row_is_solved_again(write):
    study = pl.study(write([1, 2]))
    execute(study.run(1).store, "UPDATE results SET objective = 0 WHERE objective = 51")
    run = study.run(1)
    assert (run.tally.solved, run[0].row.objective) == (1, 51)


def test_other_files_are_refused_and_left_alone(write, tmp_path):
    study = pl.study(write([1]))
    newer, foreign = study.run(1).store, tmp_path / "foreign.db"
    execute(newer, "UPDATE meta SET value = 2")
    execute(foreign, "CREATE TABLE mine(a)")
    for path in (newer, foreign, study.path):
        before = path.read_bytes()
        with pytest.raises(pl.InputError, match="store-format"):
            study.run(store=path)
        assert path.read_bytes() == before
    with pytest.raises(pl.InputError, match="store-unusable"):
        study.run(store=tmp_path / "no folder" / "s.db")


def test_rows_of_another_version_are_kept_if_they_verify(write, calls):
    study = pl.study(write([1, 2, 3]))
    run = study.run(1)
    wrong = run[1].result().model_copy(update={"bound": 60.0}).sealed()
    store = Store(run.store)
    with store.writing("test"):
        for entry in run:
            row = replace(
                store.row(entry.row.id, with_document=True), version=f"{pl.__version__}+0"
            )
            if entry.number == 1:
                row = replace(row, document=zlib.compress(wrong.model_dump_json().encode()))
            store.put(row)
    assert [entry.row.origin for entry in study.run(1)] == ["rechecked", "solved", "rechecked"]
    assert calls() == [1, 2, 3, 2]
    assert study.results()[0].row.seconds == run[0].row.seconds


def test_a_store_can_keep_metrics_without_results(write):
    run = pl.study(write([1], keep="figures")).run(1)
    assert run[0].row.objective == 51
    with pytest.raises(pl.CapabilityError, match="only its metrics"):
        run[0].result()


def test_an_error_of_the_caller_is_not_blamed_on_the_store(write, tmp_path):
    with pytest.raises(FileNotFoundError):
        pl.study(write([1])).run(1, progress=lambda tally: (tmp_path / "no" / "log").touch())
    with pytest.raises(pl.InputError, match="Create its folder"):
        pl.study(write([1])).run(store=tmp_path / "no" / "s.db")


@repeated("in_memory", [False, True], quick=[1], in_ci=ALL)
def test_every_thread_gets_its_result(write, in_memory):
    file = write(range(4))
    run = pl.study(json.loads(file.read_text()) if in_memory else file).run(1)
    assert (run.store is None) == in_memory
    with ThreadPoolExecutor(4) as pool:
        values = list(pool.map(lambda case: case.result().value, list(run) * 40))
    assert values == [50, 51, 52, 53] * 40
