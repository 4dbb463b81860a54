"""Minimum rates that make an instance infeasible or determine its plan, with certificates."""

import numpy as np
import pytest

import planner as pl
from planner.models.gossip_rates.laplacian.eigenvalues import fiedler
from planner.models.gossip_rates.proofs.check import check_certificate
from planner.solvers.gossip_rates.common.initial_plan import equal_rates

HEAD = {"problem": "gossip_rates", "schema_version": 1, "name": "x", "objective": "fastest_mixing"}


def sites(links, **more):
    """Return an instance of named workers; links as `a b` with a least rate, perhaps a cost."""
    names = sorted({name for link in links for name in link[:3:2]})
    edges = [{"a": link[0], "b": link[2], "min_rate": rate} for link, rate in links.items()]
    for edge, cost in zip(edges, more.pop("costs", ()), strict=False):
        edge["cost"] = cost
    return pl.load({**HEAD, **more, "topology": {"kind": "graph", "nodes": names, "edges": edges}})


TRIANGLE = {"a b": 0.4, "b c": 0.4, "a c": 0.4, "c d": 0.0}


def test_an_overloaded_odd_set_is_named():
    """Three workers can do one exchange at a time, but their minimum rates sum to 1.2."""
    instance = sites(TRIANGLE, budget={"matching": True})
    result = pl.solve(instance)
    assert result.status == "infeasible"
    assert result.verified
    assert result.why[0].where == "a, b, c"
    assert "min_rate" in result.why[0].message
    assert "budget.matching" in result.why[0].message
    assert check_certificate(instance, result.certificate).infeasible


@pytest.mark.parametrize("method", ["uniform", "matcha", "matching_rounds"])
def test_every_method_for_rounds_reports_infeasibility(method):
    assert pl.solve(sites(TRIANGLE, budget={"matching": True}), method).status == "infeasible"


def test_a_forged_odd_set_is_rejected():
    """The set is even, has slack or names unknown workers, or there is no matching budget."""
    instance = sites(TRIANGLE, budget={"matching": True})
    proof = pl.solve(instance).certificate
    for members in ([0, 1], [0, 1, 3], [0, 1, 2, 3], [0], [0, 1, 9], [-1, 0, 1], [0, 0, 1, 2, 2]):
        forged = proof.model_copy(update={"members": np.array(members)})
        checked = check_certificate(instance, forged)
        assert checked.infeasible == (set(members) == {0, 1, 2})
    relaxed = sites({**TRIANGLE, "a b": 0.2}, budget={"matching": True})
    assert not check_certificate(relaxed, proof).infeasible
    assert not check_certificate(sites(TRIANGLE, budget={"node": 1}), proof).infeasible


def test_removing_a_member_invalidates_an_odd_set_certificate():
    result = pl.solve(sites(TRIANGLE, budget={"matching": True}))
    less = {"a b": 0.4, "b d": 0.0}
    again = pl.recertify(sites(less, budget={"matching": True}), result)
    assert again.status != "infeasible"


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("links", "budget"),
    [
        ({"a b": 0.5, "b c": 0.5}, {"total": 1.0}),
        ({"a b": 0.25, "b c": 0.25}, {"node": 0.5}),
        ({"a b": 0.25, "a c": 0.25, "b c": 0.5}, {"total": 1.0, "node": 0.75}),
        ({"a b": 0.25, "b c": 0.75}, {"total": 2.0, "node": 1.0}),
    ],
)
def test_minimum_rates_that_exhaust_a_budget_are_proved_optimal(links, budget):
    result = pl.solve(sites(links, budget=budget), "newton")
    assert result.status == "optimal"
    assert result.plan.rate == pytest.approx(np.array(list(links.values())))
    assert result.bound == pytest.approx(result.value, rel=1e-6)


def test_edges_away_from_a_saturated_worker_are_still_optimised():
    links = {"a b": 0.5, "b c": 0.5, "a d": 0.0, "c d": 0.0}
    result = pl.solve(sites(links, budget={"node": 1.0}), "newton")
    assert result.status == "optimal"
    assert result.plan.rate == pytest.approx([0.5, 0.5, 0.5, 0.5], rel=1e-5)


def test_a_worker_saturated_by_minimum_rates_disconnects_the_network():
    instance = sites({"a b": 1.0, "b c": 0.0}, budget={"node": 1.0})
    result = pl.solve(instance)
    assert result.status == "infeasible"
    assert result.verified
    assert "min_rate" in result.why[0].message
    room = sites({"a b": 0.9, "b c": 0.0}, budget={"node": 1.0})
    assert not check_certificate(room, result.certificate).infeasible
    assert pl.solve(room).status == "optimal"


def test_uniform_rates_respect_minimum_rates():
    instance = sites(TRIANGLE, budget={"node": 1.0, "total": 3.0})
    rate, view = equal_rates(instance.view), instance.view
    assert (rate >= view.min_rate).all()
    busy = np.bincount(view.ends.ravel(), np.repeat(rate, 2))
    assert busy.max() == pytest.approx(1.0)
    assert fiedler(view.nodes, view.ends, rate)[0] > 0


FREE = {"a b": 0.0, "b c": 0.0, "c d": 0.0, "a d": 0.0}


@pytest.mark.exhaustive
@pytest.mark.parametrize("objective", ["fewest_messages", "fastest_mixing"])
def test_changed_costs_rescale_a_plan_to_the_default_budget(objective):
    result = pl.solve(sites(FREE, objective=objective), "newton")
    dearer = sites(FREE, objective=objective, costs=[3, 1, 2, 1])
    again = pl.recertify(dearer, result)
    assert again.plan_holds
    assert again.bound is not None
    best = pl.solve(dearer, "newton")
    sign = 1 if objective == "fewest_messages" else -1
    assert sign * again.objective.value >= sign * best.value * (1 - sign * 1e-6)
    assert sign * again.bound <= sign * best.value * (1 + sign * 1e-6)


def test_higher_edge_costs_violate_an_explicit_budget():
    fields = {"budget": {"total": 2.0}}
    result = pl.solve(sites(FREE, **fields), "newton")
    again = pl.recertify(sites(FREE, costs=[3, 3, 3, 3], **fields), result)
    assert again.plan_holds is False
    assert {found.code for found in again.violations} == {"budget-total"}
