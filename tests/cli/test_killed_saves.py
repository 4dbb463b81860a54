"""A save that stops before any of its renames leaves the old or the new result, and all copies."""

import itertools
import shutil
from pathlib import Path

import pytest

import planner as pl
from planner.cli.result_file import ResultFile
from planner.results.document import Stored

RESULT = Path("moe.result.json")
LAST = Path("moe.result.last.json")


@pytest.fixture(scope="module")
def results():
    """Return four results with different plans, each long enough for an `.npz`."""
    data = {
        "problem": "expert_placement",
        "model": {"experts": 256},
        "topology": {"gpus": 2},
        "workload": {"loads": [[1] * 256] * 40},
    }
    return [pl.solve(data, "random", seed=seed) for seed in range(4)]


@pytest.fixture(autouse=True)
def _in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def save(result):
    file = ResultFile(RESULT, (), keeps_earlier=True)
    file.save(result)
    return file


def folders_before_each_rename(result, monkeypatch):
    """Save a result, and return copies of the folder as a kill at each rename leaves it."""
    folders = []
    rename = Path.replace

    def copy_then_rename(source, target):
        number = next(n for n in itertools.count() if not Path(f"killed-{n}").exists())
        folders.append(Path(f"killed-{number}").absolute())
        shutil.copytree(".", folders[-1], symlinks=True, ignore=shutil.ignore_patterns("killed-*"))
        return rename(source, target)

    with monkeypatch.context() as patch:
        patch.setattr(Path, "replace", copy_then_rename)
        save(result)
    return folders


def seeds(folder):
    """Return the seed of each result in a folder; a result that does not open raises an error."""
    return {file.name: pl.Result.load(file).provenance.seed for file in folder.glob("*.json")}


@pytest.mark.parametrize("saved", [1, pytest.param(3, marks=pytest.mark.exhaustive)])
def test_every_file_opens_after_a_kill(results, saved, monkeypatch):
    for result in results[:saved]:
        save(result)

    outcomes = set()
    for folder in folders_before_each_rename(results[saved], monkeypatch):
        found = seeds(folder)
        assert {0, saved - 1} <= set(found.values())
        outcomes.add(found[RESULT.name])
    assert outcomes == {saved - 1, saved}
    assert not list(Path().glob(".planner-*"))


@pytest.mark.exhaustive
def test_a_second_kill_loses_nothing_either(results, monkeypatch):
    save(results[0])
    save(results[1])
    for folder in folders_before_each_rename(results[2], monkeypatch):
        survivor = seeds(folder)[RESULT.name]
        monkeypatch.chdir(folder)
        for again in folders_before_each_rename(results[3], monkeypatch):
            assert survivor in seeds(again).values()


@pytest.mark.exhaustive
def test_a_link_to_a_copy_never_goes_missing(results, monkeypatch):
    save(results[0])
    save(results[1])
    for suffix in (".json", ".npz"):
        RESULT.with_suffix(suffix).unlink()
        RESULT.with_suffix(suffix).symlink_to(f"moe.result.kept-1{suffix}")

    for folder in folders_before_each_rename(results[2], monkeypatch):
        found = seeds(folder)
        assert found[RESULT.name] in (0, 2)
        assert found["moe.result.kept-1.json"] == 0


@pytest.mark.exhaustive
@pytest.mark.parametrize("part", ["arrays", "text"])
def test_a_damaged_result_replaces_no_intact_copy(results, part, capsys):
    for result in results[:3]:
        save(result)
    if part == "arrays":
        shutil.copy(LAST.with_suffix(".npz"), RESULT.with_suffix(".npz"))
    else:
        RESULT.write_text(RESULT.read_text().replace('"seed": 2', '"seed": 7'))

    save(results[3]).report_earlier()
    assert pl.Result.load(LAST).provenance.seed == 1
    message = "the earlier result was damaged; its copy is moe.result.kept-2.json\n"
    assert capsys.readouterr().err == message


@pytest.mark.exhaustive
def test_a_damaged_copy_does_not_count_as_holding_its_plan(results):
    save(results[0])
    save(results[1])
    Path("moe.result.kept-1.npz").unlink()
    results[0].save(RESULT)

    save(results[2])
    assert pl.Result.load("moe.result.kept-2.json").provenance.seed == 0


@pytest.mark.exhaustive
def test_the_first_intact_plan_gets_a_permanent_copy(results):
    save(results[0])
    RESULT.with_suffix(".npz").unlink()
    save(results[1])

    save(results[2])
    assert pl.Result.load("moe.result.kept-2.json").provenance.seed == 1


@pytest.mark.exhaustive
def test_a_series_of_saves_checks_only_the_replaced_arrays(results, monkeypatch):
    for result in results[:3]:
        save(result)
    checked = []
    monkeypatch.setattr(Stored, "has_its_arrays", lambda self: checked.append(self.path) or True)

    save(results[3])
    assert checked == [RESULT]
