"""Certificates of edge selection: branch-and-bound trees and enumeration of spanning trees."""

import numpy as np
import pytest
from repeats import repeated

import planner as pl
from planner.models.gossip_rates.proofs.branch_tree import (
    component_count,
    is_infeasible,
    root_subproblem,
)
from planner.models.gossip_rates.proofs.certificate import CasesCertificate, TreesCertificate
from planner.models.gossip_rates.proofs.check import check_certificate
from planner.solvers.contract import Budget, Run
from planner.solvers.gossip_rates.search.edges import select_edges

HEAD = {"problem": "gossip_rates", "schema_version": 1, "name": "x", "objective": "edge_selection"}


def complete(nodes, count, seed=0):
    """Return the data of a choice among all edges of random weights."""
    rng = np.random.default_rng(seed)
    rows = [
        {"a": f"node{a}", "b": f"node{b}", "max_rate": float(rng.uniform(1, 100))}
        for b in range(nodes)
        for a in range(b)
    ]
    topology = {"kind": "graph", "nodes": nodes, "edges": rows}
    return {**HEAD, "topology": topology, "budget": {"edges": count}}


def codes(instance, proof):
    """Return the codes of what does not hold in a certificate."""
    return [fault.code for fault in check_certificate(instance, proof).violations]


@pytest.mark.exhaustive
def test_branch_and_bound_proves_a_selection_optimal():
    data = complete(5, 7)
    result = pl.solve(data, "select_edges")
    assert isinstance(result.certificate, CasesCertificate)
    assert (result.status, result.bound_source, result.verified) == ("optimal", "certificate", True)
    assert len(result.certificate.branch) > 1


def test_enumeration_proves_a_spanning_tree_optimal():
    result = pl.solve(complete(6, 5), "select_edges")
    assert isinstance(result.certificate, TreesCertificate)
    assert (result.status, result.bound_source, result.verified) == ("optimal", "enumeration", True)


def test_selecting_all_edges_needs_no_branching():
    result = pl.solve(complete(7, 21), "select_edges")
    assert result.status == "optimal"
    assert result.certificate.branch.tolist() == [-1]


@pytest.mark.exhaustive
def test_a_time_limit_leaves_a_bound():
    """An unfinished tree is a certificate too. The clock counts the reports without a new plan."""
    instance, answers = pl.load(complete(12, 15)), []
    run = Run(Budget(time_limit=3), listener=lambda _, answer: answers.append(answer))
    run.elapsed = lambda: sum(answer is None for answer in answers)
    answer = select_edges.solve(instance, run)
    result = pl.evaluate(instance, answer.plan)
    checked = check_certificate(instance, answer.certificate)
    assert answer.stopped_by == "time"
    assert len(answer.certificate.branch) > 1
    assert result.violations == checked.violations == ()
    assert result.value < checked.bounds["edge_selection"] < 4 * result.value


def test_forged_trees_of_cases_prove_nothing():
    """A node is missing or surplus, branches again on an edge, or has no valid embedding."""
    data = complete(5, 7)
    instance, proof = pl.load(data), pl.solve(data, "select_edges").certificate
    assert codes(instance, proof) == []
    leaf = int(np.flatnonzero(proof.branch == -1)[-1])
    forged = {
        "missing": {"branch": proof.branch[:-1], "place": proof.place[:-1]},
        "twice": {"branch": np.append(proof.branch, -1), "place": np.append(proof.place, 0)},
        "hopeless": {"place": np.where(np.arange(len(proof.place)) == leaf, -1, proof.place)},
        "without": {"place": np.where(np.arange(len(proof.place)) == leaf, 10**6, proof.place)},
        "same": {"branch": np.where(proof.branch >= 0, proof.branch[0], -1)},
        "uneven": {"points": proof.points[:-1]},
    }
    for name, change in forged.items():
        false = proof.model_copy(update=change)
        assert codes(instance, false) == ["certificate-kind"], name
    lower = proof.model_copy(update={"value": proof.value * 0.99})
    assert codes(instance, lower) == ["certificate-value"]


def test_any_embedding_gives_a_valid_bound():
    data = complete(5, 7)
    instance, result = pl.load(data), pl.solve(data, "select_edges")
    rng = np.random.default_rng(1)
    for size in [1.0] * 20 + [1e-200, 1e200]:
        points = size * rng.standard_normal(result.certificate.points.shape)
        false = result.certificate.model_copy(update={"points": points, "value": 0.0})
        bound = check_certificate(instance, false).bounds["edge_selection"]
        assert bound >= result.value * (1 - 1e-12)


def test_a_claimed_bound_below_the_best_spanning_tree_is_rejected():
    data = complete(6, 5)
    instance, result = pl.load(data), pl.solve(data, "select_edges")
    lower = TreesCertificate(value=result.value * 0.999)
    assert codes(instance, lower) == ["certificate-value"]
    assert codes(instance, TreesCertificate(value=float(result.value) * 1.5)) == []
    others = pl.load(complete(6, 6))
    assert codes(others, result.certificate) == ["certificate-kind"]


def test_branches_that_cannot_connect_the_network_are_detected():
    """Too few edges left, or a node all of whose edges are out."""
    view = pl.load(complete(4, 3)).view
    case = root_subproblem(view)
    assert not is_infeasible(view, case)
    for edge in np.flatnonzero((view.ends == 3).any(axis=1)).tolist():
        case = case.without(edge)
    assert is_infeasible(view, case)
    case = root_subproblem(view)
    for edge in np.flatnonzero((view.ends < 3).all(axis=1)).tolist():
        case = case.with_edge(edge)
    assert is_infeasible(view, case)
    assert component_count(4, view.ends[:1]) == 3


@repeated("count", [6, 8], quick=(1,))
def test_branch_and_bound_proves_optimality_despite_tied_weights(count):
    data = complete(5, count)
    for row in data["topology"]["edges"]:
        row["max_rate"] = 1.0
    result = pl.solve(data, "select_edges")
    assert result.status == "optimal"
    assert result.verified
