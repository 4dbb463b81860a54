"""A default that single items override everywhere gets a warning, which is true."""

from pathlib import Path

import pytest
import yaml

import planner as pl
from planner.api.answer import answer_of
from planner.results.run_warnings import input_warnings
from planner.solvers.flow_splitting.baselines.queue_pairs import without_slow_links

ENTRIES = yaml.safe_load(Path(__file__).with_name("overridden_defaults.yaml").read_bytes())
DEFAULTS = [(name, path) for name, entry in ENTRIES.items() for path in entry["defaults"]]


def names_as_unused(warnings, path):
    return any(each.code == "field-unused" and f"`{path}`" in each.message for each in warnings)


@pytest.mark.parametrize(("name", "path"), DEFAULTS)
def test_the_warning_ends_when_one_item_takes_the_default(name, path):
    entry = ENTRIES[name]
    stated = {path: entry["defaults"][path][-1]}
    assert names_as_unused(input_warnings(pl.load(entry["instance"], overrides=stated)), path)

    for changes in entry["restored_by"]:
        restored = pl.load(entry["instance"], overrides=stated | changes)
        assert not names_as_unused(input_warnings(restored), path), changes


@pytest.mark.parametrize("rate", ["5G", "400G"])
def test_an_overridden_rate_does_not_decide_which_links_are_called_slow(rate):
    instance = pl.load(ENTRIES["fabric"]["instance"], overrides={"topology.link_rate": rate})
    shut_down = without_slow_links(instance).topology.failed_links
    assert [(link.leaf, link.spine) for link in shut_down] == [("leaf0", "spine1")]


def test_a_default_that_is_not_stated_gets_no_warning():
    assert not input_warnings(pl.load(ENTRIES["graph"]["instance"]))


@pytest.mark.exhaustive
@pytest.mark.parametrize(("name", "path"), DEFAULTS)
def test_two_values_of_the_default_give_the_same_answer(name, path):
    entry = ENTRIES[name]
    first, second = (
        pl.solve(entry["instance"], overrides={path: value}, time_limit=600)
        for value in entry["defaults"][path]
    )
    assert first.has_plan
    assert first.value == pytest.approx(second.value, rel=1e-9)
    assert first.headline == second.headline
    assert answer_of(first).comparison == answer_of(second).comparison
    assert names_as_unused(first.warnings, path)


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("name", "axis", "values"),
    [
        ("graph", "topology.link_rate", ["100G", "400G"]),
        ("fabric_of_a_cluster", "cluster.fabrics.eth-1.link_rate", ["5G", "100G"]),
        ("gossip_concurrency", "budget.node", [1, 4]),
        ("modes", "activities[dig].demand.crew", [1, 3]),
    ],
)
def test_a_study_says_that_the_model_ignores_the_default(name, axis, values, tmp_path):
    study = {"study": 1, "instance": ENTRIES[name]["instance"], "axes": {axis: values}}
    file = tmp_path / "study.yaml"
    file.write_text(yaml.safe_dump(study))
    run = pl.study(file).run(1)
    assert f"The model ignores `{axis}`: " in str(run)
    assert "same instance" not in run.ignored[axis]


@pytest.mark.exhaustive
def test_a_study_does_not_ignore_an_axis_that_switches_the_limit_on(tmp_path):
    instance = ENTRIES["gossip_concurrency"]["instance"]
    study = {"study": 1, "instance": instance, "axes": {"budget.node": [None, 1]}}
    file = tmp_path / "study.yaml"
    file.write_text(yaml.safe_dump(study))
    assert pl.study(file).run(1).ignored == {}


def test_a_default_length_that_competes_with_own_lengths_for_routes_gets_no_warning():
    links = [{"a": "x", "b": "y"}, {"a": "y", "b": "z"}, {"a": "x", "b": "z", "length": "9 km"}]
    data = ENTRIES["quantum_qubits"]["instance"] | {"schema_version": 1, "mode": "timetable"}
    stated = {"topology.length": "1 km"}
    assert names_as_unused(input_warnings(pl.load(data, overrides=stated)), "topology.length")

    meshed = pl.load(data, overrides=stated | {"topology.links": links})
    assert not names_as_unused(input_warnings(meshed), "topology.length")
