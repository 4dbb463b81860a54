"""The answer offers one more slot if that helps, and `explain` names a binding restriction."""

import pytest

import planner as pl
from planner.models.expert_placement.reporting.explain import explain
from planner.results.comparison import comparison_table

HOT_EXPERT = {"loads": [[80, 40, 10, 10, 10, 10, 0, 0]]}
SIZES = {"hidden": 1000, "intermediate": 1000}
"""An expert takes 6 MB."""
IN_ORDER = {"placement": [list(range(8))]}


def offer(instance, method="quick"):
    rows = comparison_table(pl.solve(instance, method)).rows
    return {label: cells for label, *cells in rows}.get("one more slot")


@pytest.mark.parametrize(
    ("field", "given", "offered"),
    [("extra_slots", 0, 1), ("slots_per_gpu", 2, 3), ("redundant_experts", 0, 4)],
)
def test_the_offered_setting_gives_the_stated_balance(make, field, given, offered):
    balance, note = offer(make(4, HOT_EXPERT, model=SIZES, limits={field: given}))
    assert note == f"by EPLB, with `limits.{field}: {offered}`; 6 MB more per GPU"
    followed = pl.solve(make(4, HOT_EXPERT, model=SIZES, limits={field: offered}), "quick")
    assert followed.performance.figure.value <= float(balance) == 1


@pytest.mark.parametrize(
    ("topology", "fields"),
    [
        ({"gpu_memory": "20 MB"}, {}),  # The KV cache would get only a tenth.
        ({}, {"limits": {"memory": "17 MB"}}),
        ({}, {"limits": {"experts_per_gpu": 2}}),
        ({}, {"limits": {"moves": 2}, "migration": IN_ORDER}),
        ({}, {"pin": {"expert_0": "gpu_0"}}),
        ({}, {"limits": {"extra_slots": 1}}),
    ],
)
def test_a_slot_that_does_not_fit_or_help_is_not_offered(make, topology, fields):
    assert offer(make({"gpus": 4} | topology, HOT_EXPERT, model=SIZES, **fields)) is None


def test_a_poor_plan_is_not_blamed_on_the_slots(make):
    assert offer(make(2, {"loads": [[30, 30, 10, 10]]}), "contiguous") is None


@pytest.mark.parametrize(
    ("groups", "fields", "named"),
    [
        (2, {"limits": {"groups_on_nodes": True}}, "limits.groups_on_nodes"),
        (4, {"limits": {"groups_on_nodes": True}}, "workload"),
        (1, {"limits": {"moves": 0}, "migration": IN_ORDER}, "limits.moves"),
        (1, {"pin": {f"expert_{index}": "gpu_0" for index in range(4)}}, "pin"),
    ],
)
def test_explain_names_the_restriction_that_raises_the_bound(make, groups, fields, named):
    workload = {"loads": [[30] * 4 + [10] * 4]}
    instance = make({"gpus": 2, "nodes": 2}, workload, model={"groups": groups}, **fields)
    result = pl.evaluate(instance, {"kind": "placement", "experts": IN_ORDER["placement"]})
    [reason] = explain(instance, result.plan, None)
    assert reason.constraint == named
    assert reason.message.endswith("of its tokens." if named == "workload" else " 50 % higher.")
