"""Expansion of a study file into cases, and its validation errors."""

import itertools
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from repeats import ALL, all_but, repeated

import planner as pl
from planner.studies.definition import cases
from planner.studies.definition.cases import Base
from planner.studies.definition.values import expand_range, threshold

INSTANCES = Path(__file__).parents[3] / "instances"
SITES = INSTANCES / "wan_training" / "three_sites.yaml"
EXAMPLES = sorted((INSTANCES / "studies").glob("*.yaml"))
VALUES = st.lists(st.integers(2, 9), min_size=2, max_size=3, unique=True)


@pytest.mark.exhaustive
@settings(max_examples=15, deadline=None, derandomize=True)
@given(VALUES, VALUES)
def test_axes_multiply_and_their_order_changes_no_identity(rates, sites):
    axes = {"link.bandwidth": [f"{rate} Gbit/s" for rate in rates], "link.participants": sites}
    study = pl.study(SITES, axes=axes)
    labels = [tuple(case.labels[name] for name in axes) for case in study.cases]
    assert labels == list(itertools.product(axes["link.bandwidth"], map(str, sites)))
    assert len(set(study.check())) == len(labels)
    assert set(pl.study(SITES, axes=dict(reversed(axes.items()))).check()) == set(study.check())
    first = {"link.bandwidth": f"{125 * rates[0]} MB/s"}
    assert len(pl.study(SITES, axes=axes, only=first)) == len(sites)
    assert len(pl.study(SITES, axes=axes, skip=[first])) == len(labels) - len(sites)
    some = pl.study(SITES, axes=axes, where=lambda case: case["link.participants"] == str(sites[0]))
    assert len(some) == len(rates)


@pytest.mark.parametrize(
    ("first", "last", "more", "values"),
    [
        (0.1, 0.4, {"step": 0.1}, [0.1, 0.2, 0.3, 0.4]),
        (1, 2, {"points": 4}, [1, 1.3333, 1.6667, 2]),
        (3, 1, {}, [3, 2, 1]),
        (1, 10, {"factor": 4}, [1, 4, 10]),
        (0, "2 ms", {"points": 3}, ["0 ms", "1 ms", "2 ms"]),
        ("500 Mbit/s", "2 Gbit/s", {"factor": 2}, ["500 Mbit/s", "1000 Mbit/s", "2000 Mbit/s"]),
        ("100G", "400G", {"factor": 2}, ["100G", "200G", "400G"]),
        ("90%", "100%", {"step": 0.05}, ["90%", "95%", "100%"]),
    ],
)
def test_ranges_are_exact_and_include_both_ends(first, last, more, values):
    assert expand_range({"from": first, "to": last, **more}, 100) == values


@pytest.mark.parametrize(
    "more",
    [
        {"factor": 1},
        {"factor": 0.5},
        {"factor": 0},
        {"step": 0},
        {"step": "1 s"},
        {"points": 1},
        {"step": 1e-9},
        {"step": 1, "factor": 2},
    ],
)
def test_invalid_ranges_are_refused(more):
    with pytest.raises(pl.InputError, match="axis-range"):
        pl.study(SITES, axes={"link.participants": {"from": 2, "to": 8, **more}})


def test_every_error_is_reported_once_at_its_line(tmp_path):
    path = tmp_path / "study.yaml"
    path.write_text(f"""study: 1
instance: {SITES}
axes:
  link.bandwidth:
    - 1 Gbit/s
    - 5 km
  link.partcipants: [2, 3]
  loss: {{scenario: earthquakes}}
methods: [auto, simplx]
skip: [{{link.bandwidth: 7 Gbit/s}}]
baseline: {{loss: none}}
show: {{value: utilization}}
""")
    with pytest.raises(pl.InputError) as caught:
        pl.study(path)
    assert [(found.line, found.code) for found in caught.value.findings] == [
        *((6, "quantity-dimension"), (7, "override-path"), (8, "scenario-unusable")),
        *((9, "method-unknown"), (10, "case-unknown"), (12, "case-unknown")),
    ]


def test_too_many_cases_are_refused_before_they_are_made():
    wide = {"from": 1, "to": 1000}
    with pytest.raises(pl.InputError, match="at least 1,000,000,000 cases"):
        pl.study(SITES, axes={"model.layers": wide, "link.participants": wide, "name": wide})


def _fabric(spines):
    topology = {"kind": "leaf_spine", "leaves": 4, "spines": spines, "hosts_per_leaf": 2}
    return {
        "problem": "flow_splitting",
        "topology": topology | {"link_rate": "400G", "nic_rate": "400G"},
        "workload": {"collective": {"operation": "all_to_all", "size": "1 GB"}},
    }


def test_too_many_cases_of_a_scenario_are_refused_after_three_instances(monkeypatch):
    loads = []
    changed = Base.changed
    monkeypatch.setattr(Base, "changed", lambda *given: loads.append(1) or changed(*given))
    sizes = {"from": "1 MB", "to": "9000 MB", "step": "1 MB"}
    axes = {"workload.collective.size": sizes, "cut": {"scenario": "single_link_failures"}}

    # Each size has the intact fabric, and 4 x 3 links that fail.
    with pytest.raises(pl.InputError, match="about 117,000 cases"):
        pl.study(_fabric(3), axes=axes)
    assert len(loads) == 3


@pytest.mark.parametrize("spines", [[9, *range(2, 9)], [*range(2, 10)], [2, 3, 4, 5, 9, 6, 7, 8]])
def test_a_study_at_its_limit_is_not_refused_for_its_largest_instances(spines, monkeypatch):
    monkeypatch.setattr(cases, "MAX_VARIANTS_COUNTED", 1)
    axes = {"topology.spines": spines, "cut": {"scenario": "single_link_failures"}}
    count = sum(1 + 4 * each for each in spines)
    assert len(pl.study(_fabric(3), axes=axes, limits={"cases": count})) == count
    with pytest.raises(pl.InputError, match=f"at least {count} cases"):
        pl.study(_fabric(3), axes=axes, limits={"cases": count - 1})


@pytest.mark.parametrize(
    ("written", "per_second"), [("2 Hz", 2), ("1.5 kHz", 1500), ("3 ebit/s", 3), (4, 4)]
)
def test_a_limit_on_pairs_per_second_may_be_in_hertz(written, per_second):
    assert threshold(written, "ebit/s") == per_second


@pytest.mark.parametrize(("written", "unit"), [("2 Hz", "periods"), ("2 GB", "ebit/s")])
def test_a_limit_in_another_dimension_is_refused(written, unit):
    with pytest.raises(ValueError, match="is not a plain number"):
        threshold(written, unit)


def test_seeds_multiply_only_methods_that_use_them(write):
    study = pl.study(write([1], methods=["auto", "draw"], seeds=[4, 7]))
    found = [(case.method, case.seed) for case in study.cases]
    assert found == [("auto", None), ("draw", 4), ("draw", 7)]


def test_failure_scenarios_are_generated_for_each_value_of_the_earlier_axes():
    axes = {"topology.spines": [2, 3], "loss": {"scenario": "single_spine_failures"}}
    study = pl.study(INSTANCES / "flow_splitting" / "one_failure_16x16.yaml", axes=axes)
    assert [case.labels["loss"][-1] for case in study.cases] == list("e01e012")


@repeated(
    "path",
    EXAMPLES,
    ids=lambda path: path.stem,
    quick=all_but("link_failures_64x32.yaml", "mesh_and_memory.yaml"),
    in_ci=ALL,
)
def test_examples_ask_a_question_and_say_what_they_found(path):
    study = pl.study(path)
    assert len(study) > 1
    assert study.name.endswith("?")
    assert study.fields.description.strip().endswith(".")


@pytest.mark.slow
@pytest.mark.parametrize("path", EXAMPLES, ids=lambda path: path.stem)
def test_every_case_of_the_examples_has_an_answer(path, tmp_path):
    tally = pl.study(path).run(store=tmp_path / "s.db").tally
    assert (tally.done, tally.failed) == (tally.total, 0)


@pytest.mark.parametrize("fields", [{"link.participants": 8}, {"link": {"bandwidth": "1 Gbit/s"}}])
def test_an_axis_that_another_overwrites_is_an_error(fields):
    axes = {"link.participants": [2, 3], "offer": {"old": {}, "new": fields | {"offload": False}}}
    with pytest.raises(pl.InputError, match=r"axis-overwritten. axes.offer.new"):
        pl.study(SITES, axes=axes).check()
    assert len(set(pl.study(SITES, axes=dict(reversed(axes.items()))).check())) == 4


def test_two_scenario_axes_combine():
    axes = {name: {"scenario": "single_spine_failures"} for name in ("first", "second")}
    study = pl.study(INSTANCES / "flow_splitting" / "two_failed_links.yaml", axes=axes)
    assert len(study.check()) == 16


def test_labels_are_short():
    axes = {"model.parameters": {"from": 1e9, "to": 2e9, "factor": 2}}
    found = pl.study(SITES, axes=axes | {"target_utilisation": [0.1 + 0.2]}).axes
    assert (found["model.parameters"], found["target_utilisation"]) == (["1e9", "2e9"], ["0.3"])


def test_the_estimate_raises_if_every_sampled_case_fails():
    study = pl.study(INSTANCES / "rcpsp" / "forty.yaml", methods="sgs", options={"samples": "many"})
    with pytest.raises(pl.CapabilityError, match="samples"):
        study.estimate()
