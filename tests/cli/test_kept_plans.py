"""A new result takes the default name, and the plan that had it survives."""

import json
import re
from pathlib import Path

import pytest

import planner as pl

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
