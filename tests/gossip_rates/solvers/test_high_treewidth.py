"""The formulation of graphs whose semidefinite blocks are too large for Clarabel."""

import pytest

import planner as pl


def graph(family, size, objective="fdla"):
    topology = {"kind": "family", "family": family, "size": size}
    return pl.load({"problem": "gossip_rates", "topology": topology, "objective": objective})


def test_a_star_can_go_to_scs_and_keeps_its_verified_bound():
    formulation = pl.formulate(graph("star", [62]))
    formulation.add(next(iter(formulation.variables["weight"].values())) <= 1)
    result = formulation.solve(backend="scs")

    # With equal weights w, the eigenvalues 1 - w and 1 - n w balance at (n - 1) / (n + 1).
    workers = len(result.plan.rate) + 1
    assert result.value == pytest.approx((workers - 1) / (workers + 1), rel=1e-4)
    assert result.bound_verified
    assert result.bound == pytest.approx(result.value, rel=1e-3)
    with pytest.raises(pl.CapabilityError, match="Choose the back end `newton` or `scs`"):
        formulation.solve(backend="clarabel")


@pytest.mark.exhaustive
def test_a_random_regular_graph_agrees_with_newton():
    instance = graph("random_regular", [120, 4])
    result = pl.solve(instance, "formulation")
    assert result.status == "optimal"
    assert result.value == pytest.approx(pl.solve(instance, "newton").value, rel=1e-4)


def test_a_sparse_graph_keeps_clarabel():
    assert pl.formulate(graph("path", [62])).backends is None


def test_a_model_too_large_for_cvxpy_refuses_a_nonlinear_constraint_at_once():
    formulation = pl.formulate(graph("path", [61], "total_resistance"))
    formulation.add(next(iter(formulation.variables["rate"].values())) ** 2 <= 1)
    with pytest.raises(pl.CapabilityError, match="with linear constraints"):
        formulation.solve()


@pytest.mark.slow
def test_scs_converges_on_the_mixing_rates_of_120_workers():
    formulation = pl.formulate(graph("random_regular", [120, 4], "fastest_mixing"))
    first, second, *_ = formulation.variables["rate"].values()
    formulation.add(first <= 0.1 * second)
    optimum = formulation.solve().value
    assert formulation.solve(backend="scs").value == pytest.approx(optimum, rel=1e-4)
