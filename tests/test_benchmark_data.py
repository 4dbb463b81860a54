"""Benchmarks cite their outside data, and are not recorded without it."""

import csv
import json
import re
from collections import Counter

import pytest

from benchmarks.__main__ import main
from benchmarks.support import outside_data, pages
from benchmarks.support.driver import DATA, ROOT
from benchmarks.support.outside_data import NEEDED_TO_RECORD, NEEDED_TO_RUN

PAGE = (ROOT / "benchmarks/data_sets.md").read_text("utf-8")
READERS = sorted({*NEEDED_TO_RECORD, "rcpsp"})


@pytest.fixture
def benchmark(tmp_path, monkeypatch):
    """The command, with data and pages in `tmp_path`, and subjects that return at once."""
    monkeypatch.setattr(outside_data, "DATA", tmp_path)
    monkeypatch.setattr(pages, "RESULTS", tmp_path)
    monkeypatch.setattr("benchmarks.__main__.run", lambda *_: "Title.\n\nnew figures")
    monkeypatch.delenv("PROJECTS", raising=False)

    def run(*arguments):
        monkeypatch.setattr("sys.argv", ["benchmarks", *arguments])
        main()

    return run


@pytest.mark.parametrize("subject", READERS)
def test_recording_without_data_fails_and_writes_nothing(subject, benchmark, tmp_path, capsys):
    with pytest.raises(SystemExit, match=f"failed: {subject}"):
        benchmark(subject, "--record")
    assert not list(tmp_path.iterdir())
    assert "benchmarks/data_sets.md" in capsys.readouterr().err


def test_only_subjects_with_optional_data_run_without_it(benchmark, capsys):
    with pytest.raises(SystemExit, match=r"failed: training_accuracy$"):
        benchmark("training_accuracy", "frontier", "rcpsp")
    assert capsys.readouterr().out.count("new figures") == 2


@pytest.mark.parametrize("subject", ["moe_serving", "rcpsp"])
def test_a_subject_with_its_data_is_recorded(subject, benchmark, tmp_path, monkeypatch):
    (tmp_path / "moe_serving").mkdir()
    monkeypatch.setenv("PROJECTS", str(tmp_path))
    benchmark(subject, "--record")
    assert "new figures" in pages.recorded(subject)


def test_subjects_that_read_outside_data_are_listed_and_link_to_its_sources():
    for name, file in pages.SUBJECTS.items():
        if re.search(r"\b(PLANNER_)?DATA\b", file.read_text("utf-8")):
            # The peer suites of `carried_out` check for their own data.
            assert name in (*READERS, "carried_out")
            assert "(../data_sets.md" in pages.recorded(name), name


def test_the_page_names_the_subjects_that_a_clone_cannot_repeat():
    def subjects_of(row):
        return set(re.findall(r"`(\w+)`", re.search(rf"\| {row}.*", PAGE)[0]))

    assert subjects_of("do not run") == set(NEEDED_TO_RUN)
    assert subjects_of("run in part") == set(READERS) - set(NEEDED_TO_RUN)


@pytest.mark.parametrize(
    ("name", "column"),
    [
        ("training_runs/runs.csv", "group"),
        ("user_runs/runs.jsonl", "group"),
        ("mixed_runs/runs.jsonl", "group"),
        ("fine_tuning_runs/runs.csv", "group"),
        ("collectives/times.csv", "source"),
    ],
)
def test_the_page_counts_the_rows_of_each_source(name, column):
    if not (DATA / name).is_file():
        pytest.skip(f"PLANNER_DATA lacks {name}")
    lines = (DATA / name).read_text("utf-8").splitlines()
    rows = csv.DictReader(lines) if name.endswith(".csv") else map(json.loads, lines)
    counts = Counter(row[column].split("/")[0] for row in rows)

    table = PAGE.partition(f"`{name}` holds")[2].split("\n\n")[1]
    listed = re.findall(r"(?m)^\| `(.+?)` .* (\d+) \|$", table)
    assert {label: int(count) for label, count in listed} == counts
