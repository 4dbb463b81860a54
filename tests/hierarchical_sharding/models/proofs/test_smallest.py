"""The minimum memory of any plan, and inputs that allow no plan."""

import itertools

import pytest

import planner as pl
from planner.models.base.errors import InputError
from planner.models.hierarchical_sharding.proofs.memory_bound import smallest_memory
from planner.solvers.hierarchical_sharding.common.uniform_optimum import find_optimum

CLASSES = [
    {"name": "layer", "count": 8, "parameters": 1e8},
    {"name": "embedding", "parameters": 2e9},
    {"name": "head", "parameters": 3e7, "unit_parameters": 0},
]


@pytest.mark.parametrize("keep", [[False], [True], [False, True]])
@pytest.mark.parametrize("classes", [CLASSES[:2], CLASSES])
def test_the_minimum_memory_is_the_first_point_of_the_pareto_front(build, classes, keep) -> None:
    view = build(model={"classes": classes}, policy={"keep": keep}).view
    assert smallest_memory(view).total == pytest.approx(
        float(find_optimum(view).front.memory[0]), rel=1e-12
    )


def test_the_reported_minimum_memory_is_the_smallest_feasible_limit(build) -> None:
    least = smallest_memory(build(model={"classes": CLASSES}).view).total
    found = [
        pl.solve(build(model={"classes": CLASSES}, limits={"memory": f"{least * share!r} B"}))
        for share in (1 - 1e-6, 1 + 1e-6)
    ]
    assert [result.status for result in found] == ["infeasible", "optimal"]


@pytest.mark.parametrize(
    ("section", "field"),
    [
        *itertools.product(["precision"], ["forward", "backward", "gradients", "sync", "update"]),
        ("policy", "frameworks"),
        ("policy", "keep"),
    ],
)
def test_an_empty_list_of_choices_is_an_input_error(build, section, field) -> None:
    with pytest.raises(InputError) as caught:
        build(**{section: {field: []}})
    assert caught.value.findings[0].path == f"{section}.{field}"


def test_no_reason_mentions_memory_without_a_memory_limit(build) -> None:
    instance = build(
        model={"classes": CLASSES},
        policy={"mixed": True, "keep": [True]},
        limits={"communicators": 1},
    )
    result = pl.solve(instance)
    assert all("memory" not in reason.message for reason in result.why)
