"""The numbers in the manual's page on hierarchical sharding match the evaluator."""

import re
from pathlib import Path

import pytest

from planner.models.hierarchical_sharding.evaluate import evaluate
from planner.models.hierarchical_sharding.plan import Sharding, UniformPlan
from planner.solvers.hierarchical_sharding.baselines.fixed import sharding_of

PAGE = Path(__file__).parents[4] / "docs" / "problems" / "hierarchical_sharding.md"
TEXT = PAGE.read_text(encoding="utf-8")
NUMBERS = r"\| ([0-9.]+) \| ([0-9.]+) \| ([0-9.]+) \|$"


def _costs(instance, sharding):
    time, memory = (
        found.value for found in evaluate(instance, UniformPlan(sharding=sharding)).objectives
    )
    return time, memory / 1e9


def test_the_worked_example_matches_the_evaluator(make):
    """Two pairs of devices, by hand: an all-gather takes 0.01 s in a pair and 0.06 s over all."""
    rows = {  # parameters, secondary, gradients, optimizer; GB; seconds at 1 and 4 micro-batches
        "ddp": ("1x1, 1x1, 1x1, 1x1", 16, 0.12, 0.12),
        "zero1": ("1x1, 1x1, 1x1, 2x2", 7, 0.12, 0.12),
        "zero2": ("1x1, 1x1, 2x2, 2x2", 5.5, 0.12, 0.30),
        "zero3": ("2x2, 2x2, 2x2, 2x2", 4, 0.18, 0.72),
        "hpz": ("2x2, 2x1, 2x2, 2x2", 5, 0.13, 0.52),
        "mics": ("2x1, 2x1, 2x1, 2x1", 8, 0.13, 0.22),
        "frontier_3level": ("2x1, 2x1, 2x2, 2x2", 4.5, 0.13, 0.37),
    }
    for name, (vectors, memory, *times) in rows.items():
        sharding = sharding_of(name, (2, 2))
        shown = [tuple(map(int, vector.split("x"))) for vector in vectors.split(", ")]
        assert shown == [
            sharding.parameters,
            sharding.secondary,
            sharding.gradients,
            sharding.optimizer,
        ]
        for passes, time in zip((1, 4), times, strict=True):
            instance = make([(2, 100), (2, 20)], training={"microbatches": passes})
            assert _costs(instance, sharding) == pytest.approx((float(time), float(memory)))


def test_the_table_of_mics_and_hpz_on_dgx_a100_matches_the_evaluator(make):
    node, whole = (8, 1), (8, 16)
    own = {
        "weights in the node, rest over all": (node, whole),
        "weights and gradients in the node, optimizer over all": (node, node),
    }
    rows = re.findall(r"^\| `?([\w ,]+?)`? " + NUMBERS, TEXT, re.MULTILINE)
    assert len(rows) == 7
    for name, memory, *times in rows:
        if name in own:
            p, g = own[name]
            sharding = Sharding(parameters=p, secondary=p, gradients=g, optimizer=whole)
        else:
            sharding = sharding_of(name, whole)
        for passes, time in zip((1, 8), times, strict=True):
            topology = {"kind": "cluster", "cluster": "dgx_a100"}
            instance = make([], 13e9, topology=topology, training={"microbatches": passes})
            found = _costs(instance, sharding)
            assert found == pytest.approx((float(time), float(memory)), abs=0.0051)
