"""A user's constraints hold in the user's units, whatever the sizes of the numbers."""

import cvxpy
import networkx as nx
import numpy as np
import pulp
import pytest
from repeats import ALL, repeated

import planner as pl
from planner.solvers.engines import scaling
from planner.solvers.libraries import library_named

BACKENDS = ("highs", "ortools", "cbc")
GOSSIP = {"problem": "gossip_rates", "topology": nx.cycle_graph(4), "budget": {"total": 4}}
QUANTUM = {
    "problem": "entanglement_scheduling",
    "topology": nx.path_graph(3),
    "hardware": {"capabilities": [{"fidelity": 0.97, "rate": "100 Hz"}]},
    "workload": {"demands": [{"from": 0, "to": 2, "rate": "5 Hz", "min_fidelity": 0.8}]},
}


def triangle(second_demand="10G"):
    """Return a network in which 70 Gbit/s leave `a` over links of 100 and 40 Gbit/s."""
    rates = {"ab": "100G", "bc": "200G", "ac": "40G"}
    links = [{"a": a, "b": b, "rate": rate} for (a, b), rate in rates.items()]
    demands = [
        {"from": "a", "to": "c", "rate": "70G"},
        {"from": "c", "to": "b", "rate": second_demand},
    ]
    return {
        "problem": "flow_splitting",
        "topology": {"links": links},
        "workload": {"demands": demands},
    }


def overconstrained():
    """Return a model in which 18 + 50 Gbit/s would have to carry 70."""
    model = pl.formulate(triangle())
    utilisation = model.variables["utilisation"]
    model.add(utilisation["a", "c"] <= 0.45, "direct")
    model.add(utilisation["a", "b"] <= 0.5, "detour")
    model.add(utilisation["b", "c"] <= 1e6, "loose")
    return model


@repeated("backend", BACKENDS, quick=1, in_ci=ALL)
@pytest.mark.parametrize(("demand", "bound"), [("10G", 1e6), ("10G", 1e9), ("100 bit/s", 1e9)])
def test_loose_bounds_and_tiny_demands_keep_the_optimum(backend, demand, bound):
    model = pl.formulate(triangle(demand))
    spare = model.model.add_variable("spare", 0, bound)
    model.add(model.variables["utilisation"]["a", "c"] + spare <= 0.25)
    model.add(model.model.add_variable("idle") >= bound)

    result = model.solve(backend=backend)
    assert result.is_optimal
    assert result.value == pytest.approx(0.6)


@repeated("backend", BACKENDS, quick=1, in_ci=ALL)
def test_a_loose_row_hides_no_conflict(backend):
    model = overconstrained()
    assert model.solve(backend=backend).is_infeasible
    assert model.conflict.labels == ("direct", "detour")


@pytest.mark.exhaustive
def test_a_solution_that_violates_an_added_row_is_dropped(monkeypatch):
    monkeypatch.setattr(scaling, "_typical_bound", lambda lower, upper: upper[upper < np.inf].max())
    result = overconstrained().solve(backend="cbc")
    assert not result.has_plan
    assert "violates the added constraint `detour" in " ".join(result.provenance.notes)


@pytest.mark.parametrize("factor", [1e-9, 1, 1e9])
@pytest.mark.parametrize(
    ("constraint", "amount"),
    [
        (lambda half, noise, switch: half <= 0.499, 0.001),
        (lambda half, noise, switch: half >= 0.501, 0.001),
        (lambda half, noise, switch: half == 0.501, 0.001),
        (lambda half, noise, switch: half <= 1e9 * switch, 0.5),
        (lambda half, noise, switch: 1e10 * (1 - switch) <= 1e10 - 1e3, 1e3),
        (lambda half, noise, switch: half >= 0.4, 0),
        (lambda half, noise, switch: half == 0.5 + 1e-8, 0),
        (lambda half, noise, switch: noise == 0, 0),
    ],
)
def test_linear_rows_are_checked_alike_in_any_unit(constraint, amount, factor):
    model = pulp.LpProblem()
    half, noise = model.add_variable("half"), model.add_variable("noise")
    switch = model.add_variable("switch", cat="Binary")
    half.varValue, noise.varValue, switch.varValue = 0.5, 1e-11, 1e-7

    found = library_named("pulp").violation(constraint(half, noise, switch) * factor)
    assert found / factor == pytest.approx(amount)


@pytest.mark.parametrize("factor", [1e-9, 1, 1e9])
@pytest.mark.parametrize(("limits", "amount"), [([0.49, 1e9], 0.01), ([0.5, 0], 0)])
def test_each_entry_of_a_convex_row_is_checked_alike_in_any_unit(limits, amount, factor):
    rate = cvxpy.Variable(2, value=[0.5, 1e-9])
    found = library_named("cvxpy").violation(factor * rate <= factor * np.array(limits))
    assert found / factor == pytest.approx(amount)


@repeated(
    ("data", "kind"), [(triangle(), None), (GOSSIP, None), (QUANTUM, "cp")], quick=1, in_ci=ALL
)
def test_an_empty_sum_gets_a_warning_and_keeps_its_meaning(data, kind, caplog):
    model = pl.formulate(data, kind)
    model.add(sum([]) <= 0, "avoid")
    assert "`avoid` has 1 constraint without variables, so your keys may not" in caplog.text
    assert model.solve().has_plan

    model.add(sum([]) >= 1, "require")
    assert model.solve().is_infeasible
    assert model.conflict.labels == ("require",)


def test_only_rows_without_variables_get_the_warning(caplog):
    model = pl.formulate(triangle())
    model.add(model.variables["max_utilisation"] <= 1, "real")
    model.add([], "nothing")
    model.add(pulp.lpSum([]) <= 0, "empty")
    assert [message.split()[0] for message in caplog.messages] == ["`nothing`", "`empty`"]
