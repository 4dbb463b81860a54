"""Along each sweep of `curves.yaml`, better hardware never gives a worse figure.

Cases are compared as in a study: by the answer's main figure, if their `conditions` are equal.
"""

import itertools
from pathlib import Path

import pytest
import yaml
from suite import CORE

import planner as pl
from planner.loading.validation.forms import form_of

TOLERANCE = 0.02
"""The share by which a figure may be worse, since searches stop at a gap and times are rounded."""
CURVES = yaml.safe_load(Path(__file__).with_name("curves.yaml").read_bytes())
SWEEPS = [
    pytest.param(curve, objective, id=f"{curve['problem']}-{objective}-{field}")
    for curve in CURVES
    for objective in curve.get("objectives", [None])
    for field in curve["along"]
]

pytestmark = pytest.mark.exhaustive


def performances(curve, objective):
    """Return the performance at each value of the swept field."""
    data = {"problem": curve["problem"], "schema_version": 2, **curve["data"]}
    if objective:
        data["objective"] = objective

    ((field, values),) = curve["along"].items()
    by_value = {}
    for value in values:
        result = pl.solve(data, overrides={field: value}, time_limit=600)
        assert result.has_plan, value
        assert not result.violations, value
        by_value[value] = result.performance
    return by_value


@pytest.mark.parametrize(("curve", "objective"), SWEEPS)
def test_better_hardware_is_never_worse(curve, objective):
    by_value = performances(curve, objective)
    assert len({each.figure.value for each in by_value.values()}) > 1, "the field has no effect"

    # All pairs are compared, so that small losses cannot add up.
    pairs = itertools.combinations(by_value, 2)
    comparable = [(a, b) for a, b in pairs if by_value[a].conditions == by_value[b].conditions]
    assert comparable or curve.get("changes_conditions"), "the sweep compares nothing"

    for before, after in comparable:
        old, new = by_value[before].figure, by_value[after].figure
        assert new.name == old.name
        loss = new.value - old.value if old.sense == "min" else old.value - new.value
        assert loss <= TOLERANCE * old.value, f"{old.label} from {before} to {after}"


@pytest.mark.parametrize("problem", CORE)
def test_every_objective_has_a_sweep(problem):
    form = form_of(type(pl.load(pl.new(problem))))
    offered = set(form.at("objective").options) if "objective" in form.fields else {None}
    curves = [curve for curve in CURVES if curve["problem"] == problem]
    curves = [curve for curve in curves if not curve.get("changes_conditions")]
    assert {name for curve in curves for name in curve.get("objectives", [None])} == offered
