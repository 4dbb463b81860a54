"""A new result takes the default name, and the plan that had it survives."""

import errno
import fcntl
import json
import os
import re
import stat
from pathlib import Path
from types import SimpleNamespace

import pytest

import planner as pl
from planner.cli import result_file
from planner.cli.result_file import ResultFile

RESULT = Path("numbers.result.json")

RING = """
problem: flow_splitting
topology: {kind: leaf_spine, leaves: 3, spines: 4, hosts_per_leaf: 2, link_rate: 400 Gbit/s}
workload:
  routes: per_target
  collective: {operation: all_reduce, placement: striped, size: 8 GB}
"""


def values():
    """Return the objective in each result file, by the part of its name after `result`."""
    files = Path().glob("numbers.result*.json")
    return {file.stem.removeprefix("numbers.result"): pl.Result.load(file).value for file in files}


def test_a_series_of_what_ifs_keeps_its_base_and_its_last_step(planner, instance):
    planner("solve", instance)
    assert "kept" not in planner("solve", instance).stderr
    done = planner("solve", instance, "--set", "choose=1")
    assert "kept the earlier plan as numbers.result.kept-1.json\n" in done.stderr
    for count in (3, 4):
        done = planner("solve", instance, "--set", f"choose={count}")
        assert "may replace" in done.stderr
    assert values() == {"": 3 + 5 + 8 + 9, ".last": 3 + 5 + 8, ".kept-1": 3 + 5}

    planner("solve", instance)
    assert "kept-1" in planner("solve", instance, "--set", "choose=1").stderr
    assert len(values()) == 3


@pytest.mark.parametrize(
    ("choose", "flags", "copy"),
    [
        (1, [], ".last"),
        (5, [], ".kept-2"),
        (3, ["--set", "choose=1"], ".kept-2"),
        (1, ["--previous", "numbers.result.kept-1.json"], ".kept-2"),
    ],
)
def test_an_edited_plan_outlasts_a_failure_a_what_if_and_a_repair(
    planner, instance, choose, flags, copy
):
    text = instance.read_text()
    for count, words in ((2, []), (3, []), (choose, flags)):
        instance.write_text(text.replace("choose: 2", f"choose: {count}"))
        planner("solve", instance, *words)
    assert values() == {"": 3 if choose < 5 else None, ".kept-1": 8, copy: 16}


def test_an_explicit_output_gets_no_copy(planner, instance, result):
    planner("solve", instance, "--set", "choose=1", "-o", result)
    assert values() == {"": 3}


@pytest.mark.parametrize("text", ["", "[]", '{"instance": 3}'])
def test_a_file_without_a_result_is_replaced(planner, instance, text):
    Path("numbers.result.json").write_text(text)
    planner("solve", instance)
    assert values() == {"": 8}


@pytest.mark.exhaustive
def test_a_copy_has_its_long_arrays(planner, dummy_problem):
    many = {"problem": "dummy", "name": "many", "choose": 12_000, "numbers": list(range(13_000))}
    Path("many.json").write_text(json.dumps(many))
    assert "many.result.npz" in planner("solve", "many.json").stderr
    assert "kept" not in planner("solve", "many.json").stderr
    planner("solve", "many.json", "--set", "choose=12001")
    assert planner("verify", "many.result.kept-1.json").exit_code == 0


@pytest.mark.exhaustive
def test_the_first_plan_and_all_repairs_survive(planner):
    def solve(*flags, code=0):
        done = planner("solve", "ring.yaml", *flags)
        assert done.exit_code == code, done.output
        return Path(re.search(r"saved (\S+)", done.stderr)[1])

    def failed(count):
        return "--set", f"topology.failed_links={[['leaf0', f'spine{i}'] for i in range(count)]}"

    Path("ring.yaml").write_text(RING)
    deployed = [solve().read_bytes()]
    solve("--set", "topology.spines=8")
    assert solve(*failed(4), code=3) == Path("ring.result.json")
    previous = "ring.result.kept-1.json"
    for count in (1, 2, 3):
        previous = solve(*failed(count), "--previous", previous)
        deployed.append(previous.read_bytes())
    for spines in (5, 6):
        solve("--set", f"topology.spines={spines}")

    files = {file.read_bytes(): file for file in Path().glob("*.json")}
    assert [planner("verify", files[content]).exit_code for content in deployed] == [0] * 4


@pytest.mark.exhaustive
def test_train_keeps_the_earlier_plan_although_it_saves_twice(planner):
    words = ["train", "qwen3-1.7b", "--gpus", "H100:1", "--sequence", 512, "--batch"]
    planner(*words, 8)
    first = Path("qwen3-1.7b.result.json").read_bytes()
    assert planner(*words, 4).stderr.count("kept the earlier plan") == 1
    assert [file.read_bytes() for file in Path().glob("*.result.*.json")] == [first]


def test_a_repair_outlasts_a_plain_solve(planner, instance):
    planner("solve", instance)
    planner("solve", instance, "--set", "choose=5")
    planner("solve", instance, "--set", "choose=3", "--previous", "numbers.result.kept-1.json")
    planner("solve", instance)
    assert values() == {"": 8, ".kept-1": 8, ".kept-2": 16}


@pytest.fixture
def choosing(instance):
    """Solve for the sum of the `count` smallest allowed numbers: 3, 8, 16 or 25."""
    return lambda count: pl.solve(instance, overrides={"choose": count})


def new_run():
    """Return the result file of a command without `-o` that starts now."""
    return ResultFile(RESULT, [], keeps_earlier=True)


@pytest.fixture
def three_results(choosing):
    for count in (1, 2, 3):
        new_run().save(choosing(count))
    assert values() == {".kept-1": 3, ".last": 8, "": 16}


def link(name, target):
    Path(name).unlink(missing_ok=True)
    Path(name).symlink_to(target)


@pytest.mark.parametrize(
    ("name", "target", "expected"),
    [
        ("", ".kept-1", {".kept-1": 3, ".last": 8}),
        ("", ".last", {".kept-1": 3, ".last": 8}),
        (".last", ".kept-1", {".kept-1": 3, ".last": 3, ".kept-2": 16}),
        (".last", "", {".kept-1": 3, ".last": 25, ".kept-2": 16}),
        (".kept-2", "", {".kept-1": 3, ".kept-2": 25, ".last": 16}),
    ],
)
def test_no_plan_is_lost_through_a_link(three_results, choosing, name, target, expected):
    link(f"numbers.result{name}.json", f"numbers.result{target}.json")
    new_run().save(choosing(4))
    assert values() == expected | {"": 25}


def test_a_link_to_another_file_is_followed(choosing):
    link(RESULT, "deployed.json")
    for count in (1, 2):
        new_run().save(choosing(count))
    assert pl.Result.load("deployed.json").value == 8
    assert values() == {"": 8, ".kept-1": 3}


@pytest.mark.exhaustive
@pytest.mark.parametrize("copy", ["kept-1", "last"])
@pytest.mark.parametrize("suffixes", [["json"], ["json", "npz"]])
def test_the_long_arrays_of_a_copy_survive_a_rollback(dummy_problem, copy, suffixes):
    many = {"problem": "dummy", "numbers": list(range(13_000))}
    for count in (12_000, 12_001, 12_002):
        new_run().save(pl.solve(many | {"choose": count}))
    for suffix in suffixes:
        link(f"numbers.result.{suffix}", f"numbers.result.{copy}.{suffix}")
    before = {file: file.read_bytes() for file in Path().glob(f"*.{copy}.*")}

    new_run().save(pl.solve(many | {"choose": 12_003}))
    assert {file: file.read_bytes() for file in before} == before
    assert len(values()) == 3


@pytest.mark.parametrize("suffix", ["json", "npz"])
def test_a_read_only_copy_stays(three_results, choosing, monkeypatch, suffix):
    protected = Path(f"numbers.result.last.{suffix}")
    protected.touch()
    # Permissions do not bind root.
    monkeypatch.setattr(os, "access", lambda path, mode: Path(path).name != protected.name)
    new_run().save(choosing(4))
    assert values() == {".kept-1": 3, ".last": 8, ".kept-2": 16, "": 25}


def test_a_copy_is_as_private_as_its_source(choosing):
    new_run().save(choosing(1))
    RESULT.chmod(0o600)
    new_run().save(choosing(2))
    assert stat.S_IMODE(Path("numbers.result.kept-1.json").stat().st_mode) == 0o600


def test_a_rollback_to_a_private_copy_stays_private(three_results, choosing):
    Path("numbers.result.kept-1.json").chmod(0o600)
    link(RESULT, "numbers.result.kept-1.json")
    new_run().save(choosing(4))
    assert stat.S_IMODE(RESULT.stat().st_mode) == 0o600


def test_a_dangling_link_to_a_copy_is_replaced(choosing):
    link(RESULT, "numbers.result.kept-1.json")
    new_run().save(choosing(1))
    assert values() == {"": 3}


def test_simultaneous_runs_keep_each_others_plans_and_the_one_before(choosing):
    choosing(5).save("numbers.result.kept-1.json")
    new_run().save(choosing(1))

    runs = {count: new_run() for count in (2, 3, 4)}
    for count, run in runs.items():
        run.save(choosing(count))
    assert values() == {".kept-1": None, ".last": 3, ".kept-2": 8, ".kept-3": 16, "": 25}


def test_a_second_save_keeps_what_another_run_saved_in_between(choosing, capsys):
    new_run().save(choosing(1))
    first, second = new_run(), new_run()
    first.save(choosing(2))
    second.save(choosing(3))
    first.save(choosing(2))
    assert values() == {".kept-1": 3, ".kept-2": 8, ".kept-3": 16, "": 8}

    first.report_earlier()
    assert re.findall(r"kept-\d", capsys.readouterr().err) == ["kept-1", "kept-3"]


def test_a_run_does_not_keep_its_own_earlier_save(choosing):
    run = new_run()
    for count in (1, 2):
        run.save(choosing(count))
    assert values() == {"": 8}


@pytest.fixture
def try_lock(folder):
    """Return whether the folder can be locked; only an exclusive lock prevents a shared one."""
    descriptor = os.open(folder, os.O_RDONLY)

    def attempt():
        try:
            fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        return True

    yield attempt
    os.close(descriptor)


def test_the_lock_covers_keeping_and_saving_and_leaves_no_file(choosing, try_lock, monkeypatch):
    new_run().save(choosing(1))
    result, was_free = choosing(2), []
    replace = Path.replace

    def observed_replace(draft, target):
        was_free.append(try_lock())
        return replace(draft, target)

    monkeypatch.setattr(Path, "replace", observed_replace)
    new_run().save(result)
    assert was_free == [False, False]
    assert try_lock()
    assert len(list(Path().iterdir())) == 3  # The instance, the result and its copy.


def test_a_run_waits_for_the_lock_but_not_for_ever(choosing, try_lock, monkeypatch):
    result, waits = choosing(1), []
    assert try_lock()
    clock = SimpleNamespace(monotonic=lambda: len(waits), sleep=waits.append)
    monkeypatch.setattr(result_file, "time", clock)
    new_run().save(result)
    assert len(waits) == 30
    assert values() == {"": 3}


def test_a_file_system_without_locks_still_saves(choosing, monkeypatch):
    def unsupported(descriptor, operation):
        raise OSError(errno.ENOLCK, "No locks available")

    monkeypatch.setattr(fcntl, "flock", unsupported)
    for count in (1, 2):
        new_run().save(choosing(count))
    assert values() == {"": 8, ".kept-1": 3}
