"""Weights from reweighting, against the semidefinite programs of Xiao and Boyd written out here."""

import cvxpy as cp
import networkx as nx
import numpy as np
import pytest
from repeats import repeated

import planner as pl
from planner.solvers.contract import Run
from planner.solvers.gossip_rates.common.initial_plan import initial_answer
from planner.solvers.gossip_rates.methods import choose


def instance_of(graph, objective):
    edges = [{"a": f"node{a}", "b": f"node{b}"} for a, b in graph.edges]
    topology = {"kind": "graph", "nodes": len(graph), "edges": edges}
    head = {"problem": "gossip_rates", "schema_version": 1, "name": "x"}
    return pl.load({**head, "topology": topology, "objective": objective})


def least_radius(graph, objective):
    incidence = nx.incidence_matrix(graph, oriented=True).toarray()
    weight = cp.Variable(incidence.shape[1])
    laplacian = incidence @ cp.diag(weight) @ incidence.T
    error = np.eye(len(graph)) - laplacian - 1 / len(graph)
    chain = [weight >= 0, cp.diag(laplacian) <= 1] if objective == "fmmc" else []
    return cp.Problem(cp.Minimize(cp.sigma_max(error)), chain).solve("CLARABEL")


@pytest.mark.exhaustive
@pytest.mark.parametrize("objective", ["fdla", "fmmc"])
@repeated("graph", [nx.lollipop_graph(5, 7), nx.barbell_graph(4, 3)], quick=1, ids=len)
def test_plan_and_bound_enclose_the_optimum(graph, objective):
    instance, optimum = instance_of(graph, objective), least_radius(graph, objective)
    result = pl.solve(instance, "unfolding", gap=0.01)
    assert pl.verify(result).ok
    assert result.bound - 1e-6 <= optimum <= result.value + 1e-6
    assert result.value < pl.solve(instance, "metropolis").value
    if objective == "fmmc":  # These graphs mix slowly, so that lambda_2 alone matters.
        assert 1 - result.value == pytest.approx(1 - result.bound, rel=0.03)


@pytest.mark.parametrize("objective", ["fdla", "fmmc"])
def test_the_first_plan_is_no_worse_than_metropolis_weights(objective):
    instance, run = instance_of(nx.lollipop_graph(5, 7), objective), Run()
    initial_answer(instance, run)
    first = pl.evaluate(instance, run.incumbent.plan)
    assert first.violations == ()
    assert first.value <= pl.solve(instance, "metropolis").value + 1e-12


def test_the_best_constant_of_a_chain_is_capped_by_the_largest_degree():
    """On a star of five leaves 2 / (1 + 6) would give the centre a row sum of 10 / 7."""
    result = pl.solve(instance_of(nx.star_graph(5), "fmmc"), "best_constant")
    assert result.plan.rate == pytest.approx([1 / 5] * 5)


@pytest.mark.exhaustive
def test_auto_reweights_beyond_the_size_limit_of_newton():
    assert choose(instance_of(nx.gnm_random_graph(200, 5100, seed=0), "fmmc")).method == "unfolding"
