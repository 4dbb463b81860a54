"""The plans of frameworks, against filtering the lattice of all plans."""

import numpy as np
import pytest

from planner.models.hierarchical_sharding.costs.lattice import all_chains, framework_plans
from planner.models.hierarchical_sharding.frameworks.rules import FRAMEWORKS, expressible
from planner.models.hierarchical_sharding.hierarchy.divisors import DegreeVectors

NAMES = (
    "parameters",
    "secondary",
    "gradients",
    "optimizer",
    "optimizer_gradients",
    "optimizer_parameters",
)


def _rows(plans):
    return {tuple(row) for row in np.stack([getattr(plans, n) for n in NAMES], axis=1).tolist()}


@pytest.mark.parametrize("framework", [*FRAMEWORKS, "deepspeed_mics"])
@pytest.mark.parametrize("secondary", [True, False])
@pytest.mark.parametrize("fanout", [(1,), (4,), (2, 2), (4, 1, 6), (6, 4), (2, 4, 12)])
def test_the_plans_generated_for_a_framework_equal_a_filter_of_all_plans(
    framework, secondary, fanout
):
    vectors = DegreeVectors(fanout)
    expected = set()
    for block in all_chains(fanout, secondary=secondary):
        able = expressible(framework, vectors, block, keep=False)
        able |= expressible(framework, vectors, block, keep=True)
        columns = [getattr(block, name)[able] for name in NAMES]
        expected |= {tuple(row) for row in np.stack(columns, axis=1).tolist()}
    found = framework_plans(vectors, framework, secondary=secondary)
    assert _rows(found) == expected
    assert len(found) == len(expected)


def test_a_framework_enumerates_few_of_the_plans_of_a_large_cluster():
    vectors = DegreeVectors((8, 9, 16, 32, 4))
    sizes = {name: len(framework_plans(vectors, name, secondary=True)) for name in FRAMEWORKS}
    assert max(sizes.values()) < 100_000
    assert min(sizes.values()) > 10
