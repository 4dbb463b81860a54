"""The SDP keeps the budget itself, before any solution is scaled to fit it."""

import pytest

import planner as pl


def test_the_program_alone_reaches_the_optimum_of_a_triangle():
    """A total rate of 3 gives each edge 1, and the Laplacian then has the eigenvalues 0, 3, 3."""
    edges = [{"a": a, "b": b} for a, b in ("xy", "yz", "zx")]
    data = {"problem": "gossip_rates", "units": "normalised", "objective": "fastest_mixing"}
    data |= {"topology": {"kind": "graph", "edges": edges}, "budget": {"total": 3}}
    formulation = pl.formulate(data)

    formulation.model.solve(solver="CLARABEL")
    rates = [float(rate.value) for rate in formulation.variables["rate"].values()]
    assert rates == pytest.approx([1, 1, 1], abs=1e-3)
