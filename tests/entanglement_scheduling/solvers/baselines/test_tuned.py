"""The admission orders of the baseline in the headline."""

import planner as pl
from planner.solvers.entanglement_scheduling.common.edf.plans import tuned_edf_plan


def test_the_most_valuable_demand_does_not_block_two_that_are_worth_more():
    """It also has the highest value per slot, so both greedy orders admit it first."""
    tasks = [
        {
            "name": name,
            "period": 10,
            "length": slots,
            "weight": weight,
            "busy": {"0-C0": [[0, slots]]},
        }
        for name, slots, weight in (("large", 6, 7), ("first", 5, 5), ("second", 5, 5))
    ]
    instance = pl.load(
        {
            "problem": "entanglement_scheduling",
            "objective": "weight",
            "topology": {"kind": "line", "size": 2},
            "workload": {"kind": "tasks", "tasks": tasks},
        }
    )
    assert tuned_edf_plan(instance).demand.tolist() == [1, 2]
