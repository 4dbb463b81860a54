"""Baselines beside a result: what they reach, and whether they may be compared with its bound."""

from typing import Any

import planner as pl

HALVES: dict[str, Any] = {
    "problem": "flow_splitting",
    "schema_version": 1,
    "name": "halves",
    "units": "normalised",
    "topology": {"kind": "leaf_spine", "leaves": 2, "spines": 2, "link_rate": 1},
    "workload": {
        "splitting": "whole",
        "flows": [{"from": "leaf0", "to": "leaf1", "size": 1, "name": "only"}],
    },
}


def test_a_violating_baseline_may_beat_the_bound() -> None:
    """Equal splitting beats any unsplittable routing, and is listed as violating the limits."""
    found = pl.compare(HALVES, ["exact", "ethereal"])
    cut = found.results["ethereal"]
    assert cut.status == "violates_limits"
    row = found.results["exact"].baselines["ethereal"]
    assert (row.objective.value, row.keeps_limits) == (0.5, False)
    for result in found.results.values():
        checked = pl.verify(result)
        assert checked, checked.violations


def test_a_violating_plan_below_the_bound_gets_no_bound_on_subflows() -> None:
    result = pl.solve(HALVES, "ethereal")
    certificate: Any = result.certificate
    assert certificate.value > 0.9
    assert (certificate.parts, certificate.parts_at) == (None, None)
