"""The default answer loses to no baseline, narrower question, other order or less hardware."""

import math
import random
from collections.abc import Iterator
from itertools import product

import pytest
import rival_questions
from repeats import repeated
from rival_questions import Question

import planner as pl
from planner.api import anytime
from planner.solvers import isolation
from planner.solvers.entanglement_scheduling.common.edf.plans import tuned_edf_plan
from planner.solvers.entanglement_scheduling.search.timetable import patience
from planner.solvers.flow_splitting.search.fabric.equal import equal_search

QUESTIONS = ("flows", "training", "sharding", "experts", "gossip", "quantum")
REORDERING_TOLERANCE = 0.01
HARDWARE_TOLERANCE = 0.02


@pytest.fixture(autouse=True)
def without_clocks(monkeypatch):
    """Leave out the stages that a clock ends, so that no value depends on the machine."""
    monkeypatch.setattr(isolation, "run_isolated", isolation.run_within)
    monkeypatch.setattr(patience, "PATIENCE", 0)
    monkeypatch.setattr(equal_search, "SUBFLOW_STAGES", ())  # They do not change the value.


def loss(result: pl.Result, rival: pl.Result) -> float:
    """Return the share by which a result is worse than its rival's; it is negative for a gain."""
    if not rival.has_plan or rival.violations:
        return -math.inf
    if not result.has_plan:
        return math.inf
    if result.objective.sense == "min":
        return result.value / rival.value - 1
    return 1 - result.value / rival.value if rival.value else -math.inf


def quoted_losses(result: pl.Result) -> Iterator[tuple[str, float]]:
    """Yield the loss to each baseline in the answer, unless the answer lets that baseline win."""
    performance = result.performance
    if performance is None or performance.baseline is None:
        return
    for quoted in (performance.baseline, *performance.other_baselines):
        # Such a baseline names the field that it violates, or the framework that it needs.
        breaks_requirement = (
            "`" in quoted.description + quoted.note or "in FSDP2" in quoted.description
        )
        may_win = quoted.is_advised or quoted.is_tie or breaks_requirement
        if quoted.gain is not None and not may_win:
            yield quoted.name, 1 / quoted.gain - 1


def rival_losses(asked: Question, result: pl.Result) -> Iterator[tuple[str, float]]:
    """Yield the loss to each baseline method and each narrower question."""
    instance = pl.load(asked.data)
    for method in pl.methods(instance.problem):
        if method.name in asked.baselines and method.refuses(instance) is None:
            yield method.name, loss(result, pl.solve(instance, method.name))

    for name, overrides in asked.narrower.items():
        narrower = pl.solve(asked.data, gap=asked.gap, overrides=overrides)
        yield name, loss(result, narrower)
        yield from ((f"{each} ({name})", share) for each, share in quoted_losses(narrower))

    for name, overrides in asked.scheduled.items():
        narrower = pl.load(asked.data, overrides=overrides)
        yield name, loss(result, pl.evaluate(narrower, tuned_edf_plan(narrower)))


def violations(name: str, seed: int) -> Iterator[str]:
    """Yield each breach of the law on one question."""
    asked = getattr(rival_questions, name)(random.Random(seed))
    result = pl.solve(asked.data, gap=asked.gap)
    assert result.verified

    for rival, share in (*quoted_losses(result), *rival_losses(asked, result)):
        if share > asked.gap + asked.stated_tolerance:
            yield f"{share:.2%} worse than {rival}"

    reordered = pl.solve(asked.data, gap=asked.gap, overrides=asked.reordered)
    change = max(loss(result, reordered), loss(reordered, result))
    if change > REORDERING_TOLERANCE:
        yield f"{change:.2%} different in another order"


QUICK = [("gossip", 2), ("experts", 15)]
IN_CI = [
    ("flows", 0),
    ("sharding", 1),
    ("training", 2),
    ("experts", 0),
    ("gossip", 7),
    ("quantum", 1),
]
"""The searches of these end by themselves within seconds."""
FURTHER = [("flows", 10), ("flows", 34), ("quantum", 13)]
FAILED_ONCE = [("gossip", 4), ("gossip", 6), ("training", 16)]
CASES = sorted({*product(QUESTIONS, range(3)), *QUICK, *IN_CI, *FURTHER, *FAILED_ONCE})


@repeated(
    ("name", "seed"),
    CASES,
    quick=[CASES.index(case) for case in QUICK],
    in_ci=[CASES.index(case) for case in IN_CI],
)
def test_auto_is_no_worse_than_a_baseline_a_restricted_search_or_reordered_input(name, seed):
    assert list(violations(name, seed)) == []


@repeated("seed", range(4), quick=0, in_ci=1)
def test_more_hardware_gives_no_slower_training_plan(seed, monkeypatch):
    monkeypatch.setattr(anytime, "CUTOFF", 1e6)  # Only the counted work ends a search.
    data, upgrades = rival_questions.more_hardware(random.Random(seed))
    before = pl.solve(data)

    losses = {name: loss(pl.solve(data, overrides=more), before) for name, more in upgrades.items()}
    assert {name: share for name, share in losses.items() if share > HARDWARE_TOLERANCE} == {}
