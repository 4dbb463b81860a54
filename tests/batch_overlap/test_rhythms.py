"""Periods against two independent searches; broken plans and forged proofs."""

from pathlib import Path

import numpy as np
import pytest
from random_instances.batch_overlap import draw
from reference_optima.batch_overlap import optimum
from repeats import ALL, repeated

import planner as pl
from benchmarks.subjects.inference.batch_overlap import cpsat, drawn
from planner.models.batch_overlap import check_certificate, evaluate
from planner.models.batch_overlap.plan import RhythmPlan
from planner.solvers.batch_overlap import cyclic

INSTANCES = Path(__file__).parents[2] / "instances/batch_overlap"
NANOFLOW = INSTANCES / "nanoflow_layer.yaml"


@repeated("seed", range(100, 130), quick=1, in_ci=2)
def test_plan_and_bound_meet_the_enumeration(seed):
    data = draw(np.random.default_rng(seed))
    if len(data["operations"]) == 3:
        data |= {"batch": [3, 4], "choices": {"parts": [3]}}
    result, best = pl.solve(data), optimum(pl.load(data))
    assert result.value == pytest.approx(best, rel=1e-9, abs=0)
    assert best * (1 - 1e-9) <= result.bound <= best


@repeated(
    ("source", "changes"),
    [
        (NANOFLOW, []),
        (NANOFLOW, ["slowdown={compute: 1.25, memory: 1.25, network: 2}"]),
        (NANOFLOW, ["slowdown={compute: 1.21, network: 1.07}"]),
        (INSTANCES / "uneven_parts.yaml", []),
        (drawn(10, 2), []),
    ],
    quick=1,
    in_ci=ALL,
)
def test_cpsat_agrees(source, changes):
    instance = pl.load(source, overrides=changes)
    (splits,) = instance.splits.values()
    best = min(cpsat(instance, split, 1e-8, 60).objective for split in splits)
    assert pl.solve(instance).value == pytest.approx(best, rel=1e-9)


def test_halves_do_not_yield_between_layers():
    """Moving the end of a layer into a run of kernels changes nothing."""
    data = drawn(4, 2)
    data["operations"].insert(0, {**data["operations"][2], "name": "norm"})
    before = pl.solve(data, "halves").value
    data["operations"].append(data["operations"].pop(0))
    assert pl.solve(data, "halves").value == pytest.approx(before)


@pytest.mark.parametrize(
    ("change", "code"),
    [
        (lambda it: {"period": it.period - 1e-9}, "operations-collide"),
        (lambda it: {"period": 1e-3}, "operation-early"),
        (lambda it: {"start": (it.start[0], np.add(it.start[0], it.period))}, "operations-collide"),
        (lambda it: {"start": (it.start[0][::-1], it.start[1])}, "operation-early"),
        (lambda it: {"start": it.start[:1]}, "plan-shape"),
        (lambda it: {"start": np.full((2, 7), 1e20)}, "start-range"),
        (lambda it: {"period": 0}, "start-range"),
        (lambda it: {"tokens": (512, 512)}, "parts-not-offered"),
    ],
)
def test_broken_plans_are_named(change, code):
    (rhythm,) = pl.solve(NANOFLOW).plan.rhythms
    plan = RhythmPlan(rhythms=(rhythm.model_copy(update=change(rhythm)),))
    assert code in {each.code for each in evaluate(pl.load(NANOFLOW), plan).violations}


@pytest.mark.parametrize(
    "change",
    [
        lambda it: {"period": 1810.001e-6},
        lambda it: {"cases": it.cases[:-1]},
        lambda it: {"cases": np.r_[it.cases, it.cases]},
        lambda it: {"cases": np.array([[0, 0, 0]])},
        lambda it: {"cases": it.cases[:, :2]},
        lambda it: {"tokens": (5, 5)},
    ],
)
def test_forged_trees_prove_nothing(change):
    honest = pl.solve(NANOFLOW).certificate
    tree = honest.refutations[0].model_copy(update=change(honest.refutations[0]))
    forged = honest.model_copy(update={"value": tree.period, "refutations": (tree,)})
    checked = check_certificate(pl.load(NANOFLOW), forged)
    assert checked.violations
    assert not checked.bounds


def test_search_that_ends_early_keeps_a_true_bound(monkeypatch):
    data = drawn(12, 2)
    best, wide = pl.solve(data).value, pl.solve(data, gap=0.2)
    monkeypatch.setattr(cyclic, "STEP_LIMITS", (5,))
    short = pl.solve(data)
    assert (wide.stopped_by, short.status) == ("gap", "feasible")
    assert "did not finish" in str(short.provenance.notes)
    assert all(each.bound < best <= each.value * (1 + 1e-12) for each in (wide, short))


def test_missing_slowdown_is_told():
    assert "slowdown" in str(pl.solve(NANOFLOW).warnings)
    assert "slowdown" not in str(pl.solve(NANOFLOW, overrides=["slowdown.compute=1.1"]).warnings)


def test_batch_without_halves_is_split_before_any_search(monkeypatch):
    monkeypatch.setattr(cyclic, "STEP_LIMITS", ())
    assert pl.solve(INSTANCES / "uneven_parts.yaml").plan.rhythms[0].tokens == (1300, 700)
