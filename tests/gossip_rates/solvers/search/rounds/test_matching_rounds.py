"""Rounds of matchings: odd sets, enumeration of all matchings, schedules that realise the rates."""

import itertools

import cvxpy as cp
import networkx as nx
import numpy as np
import pytest
from repeats import ALL, repeated

import planner as pl
from planner.models.gossip_rates.evaluation.objectives import matching_rates
from planner.models.gossip_rates.proofs.check import check_certificate
from planner.solvers.contract import Budget, Run
from planner.solvers.gossip_rates.common.initial_plan import initial_answer
from planner.solvers.gossip_rates.common.matchings import peeling
from planner.solvers.gossip_rates.common.matchings.odd_sets import violated_sets
from planner.solvers.gossip_rates.common.matchings.peeling import peel, peel_coarsely
from planner.solvers.gossip_rates.search.rounds import matching_rounds, relaxed

HEAD = {"problem": "gossip_rates", "schema_version": 1, "name": "x"}
ROUNDS = {"budget": {"matching": True}, "objective": "fastest_mixing"}
MATCHA = ["15", "67", "04", "23", "17", "36", "10", "37", "56", "12", "70", "31"]


def graph(pairs, nodes, **more):
    """Return the data of an instance with these edges."""
    rows = [{"a": f"node{a}", "b": f"node{b}"} for a, b in pairs]
    return {**HEAD, "topology": {"kind": "graph", "nodes": nodes, "edges": rows}, **more}


def test_five_workers_in_a_ring():
    """Two of five edges run at a time: rate 2/5 each, which node limits alone do not show."""
    data = {**HEAD, **ROUNDS, "topology": {"kind": "family", "family": "cycle", "size": [5]}}
    result = pl.solve(data, "matching_rounds")
    assert result.value == pytest.approx(0.4 * (2 - 2 * np.cos(0.4 * np.pi)), rel=1e-6)
    assert result.status == "optimal"
    assert len(result.certificate.set_price) == 1


def test_matcha_network_reaches_what_node_limits_allow():
    """On MATCHA's 8-node graph the rounds reach lambda_2 = 0.226954."""
    result = pl.solve(graph(MATCHA, 8, **ROUNDS), "matching_rounds")
    assert result.value == pytest.approx(0.226954, abs=1e-6)
    assert result.status == "optimal"


def test_joint_rates_beat_fixed_matchings():
    """At half the exchanges, rates up to one per round reach 0.566260 (MATCHA: 0.561202)."""
    budget = {"node": 2.5, "link": True}
    result = pl.solve(graph(MATCHA, 8, objective="fastest_mixing", budget=budget), "newton")
    assert result.value == pytest.approx(0.566260, abs=1e-6)


def best_over_all_matchings(instance):
    """Return lambda_2 over the convex hull of all matchings, listed one by one."""
    view = instance.view
    rounds = [[]]
    for edge, ends in enumerate(view.ends.tolist()):
        free = [r for r in rounds if not any(set(ends) & set(view.ends[e].tolist()) for e in r)]
        rounds += [[*r, edge] for r in free]
    table = np.zeros((view.edges, len(rounds)))
    for column, chosen in enumerate(rounds):
        table[chosen, column] = 1
    share, level = cp.Variable(len(rounds), nonneg=True), cp.Variable()
    basis = np.linalg.qr(np.c_[np.ones(view.nodes), np.eye(view.nodes)[:, 1:]])[0][:, 1:]
    d = (basis[view.ends[:, 0]] - basis[view.ends[:, 1]]).T
    matrix = d @ cp.diag(table @ share) @ d.T
    eye = np.eye(view.nodes - 1)
    problem = cp.Problem(cp.Maximize(level), [cp.sum(share) <= 1, matrix - level * eye >> 0])
    return float(problem.solve(solver="CLARABEL"))


@pytest.mark.exhaustive
def test_rounds_agree_with_the_list_of_all_matchings():
    """Odd-set cuts describe the hull of the matchings (Edmonds 1965), on random networks."""
    rng = np.random.default_rng(3)
    for _ in range(6):
        network = nx.gnp_random_graph(int(rng.integers(3, 7)), 0.7, seed=int(rng.integers(1e9)))
        if not nx.is_connected(network):
            continue
        instance = pl.load(graph(network.edges, len(network), **ROUNDS))
        result = pl.solve(instance, "matching_rounds")
        assert result.status == "optimal"
        assert result.value == pytest.approx(best_over_all_matchings(instance), rel=1e-5)


def test_duals_of_even_or_invalid_sets_are_rejected():
    data = {**HEAD, **ROUNDS, "topology": {"kind": "family", "family": "cycle", "size": [5]}}
    instance, result = pl.load(data), pl.solve(data, "matching_rounds")
    nodes = np.arange(4)
    even = {"set_node": nodes, "set_start": np.array([0, 4])}
    false = result.certificate.model_copy(update=even)
    assert check_certificate(instance, false).violations[0].code == "certificate-kind"
    by_node = pl.load({**data, "budget": {"node": 1}})
    assert check_certificate(by_node, result.certificate).violations


def test_the_most_violated_triangle_is_found():
    """Rates of 1/2 on a triangle fill every node, and want 1.5 exchanges where one can run."""
    instance = pl.load(graph(["01", "12", "02", "23"], 4, **ROUNDS))
    used = np.array([0.5, 0.5, 0.5, 0.0])
    assert [found.tolist() for found in violated_sets(instance.view, used)] == [[0, 1, 2]]
    assert violated_sets(instance.view, used * 2 / 3) == []


def test_matchings_make_up_the_rates():
    """The rates of the plan are those of its shares, and no round asks a worker twice."""
    instance = pl.load(graph(MATCHA, 8, **ROUNDS))
    plan = pl.solve(instance, "matching_rounds").plan
    load = np.zeros(8)
    np.add.at(load, instance.view.ends.ravel(), np.repeat(matching_rates(instance.view, plan), 2))
    assert load.max() <= 1 + 1e-9
    assert plan.share.sum() == pytest.approx(1.0, abs=1e-6)


def test_a_violated_odd_set_is_found_when_node_slack_is_only_rounding():
    data = graph(["02", "03", "04", "12", "23", "34"], 5, **ROUNDS)
    used = [0.3693123241236614, 0.07670445989587024, 0.5035865080413273, 0.03694074109880092]
    used = np.array([*used, 0.5846429371757825, 0.33865260292834715])
    view = pl.load(data).view
    sets = violated_sets(view, used)
    assert sets
    inside = np.isin(view.ends, sets[0]).all(axis=1)
    assert used[inside].sum() > (len(sets[0]) - 1) / 2


@pytest.mark.parametrize("seed", range(4))
def test_peeling_a_bipartite_graph_takes_the_load_of_the_busiest_node(seed):
    """König's theorem; greedy matchings also make up the rates, in at most twice that time."""
    rng = np.random.default_rng(seed)
    pairs = [
        (a, b) for a in range(4) for b in range(4, 9) if a == 0 or b == 4 or rng.random() < 0.6
    ]
    view = pl.load(graph(pairs, 9, **ROUNDS)).view
    used = rng.random(view.edges)
    busiest = max(used[(view.ends == node).any(axis=1)].sum() for node in range(9))
    for run, most in ((Run(), 1 + 1e-6), (None, 2)):
        served = np.zeros(view.edges)
        found = peel(view, used, rng, run)
        for matching, share in zip(*found, strict=True):
            assert len(set(view.ends[matching].ravel())) == 2 * len(matching)
            served[matching] += share
        assert served == pytest.approx(used)
        assert busiest * (1 - 1e-9) <= sum(found.shares) <= busiest * most


@pytest.mark.exhaustive
def test_a_stop_before_the_decomposition_keeps_most_of_the_rates():
    """Greedy matchings take over, and the plan is still better than equal rates."""
    pairs = nx.random_geometric_graph(24, 0.4, seed=1).edges
    instance = pl.load(graph(pairs, 24, **ROUNDS))
    run = Run(listener=lambda progress, _: progress.phase == "matchings" and run.stop())
    answer = matching_rounds.solve(instance, run)
    result = pl.evaluate(instance, answer.plan)
    assert (answer.stopped_by, result.violations) == ("interrupt", ())
    assert result.value > max(0.75 * answer.certificate.value, pl.solve(instance, "uniform").value)


def large(min_rate):
    """Return 130 workers, too many for exact rounds; every tenth edge has a minimum rate."""
    data = graph(nx.random_geometric_graph(130, 0.17, seed=3).edges, 130, **ROUNDS)
    for edge in data["topology"]["edges"][::10]:
        edge["min_rate"] = min_rate
    return pl.load(data)


@pytest.mark.exhaustive
@pytest.mark.parametrize("min_rate", [0.0, 0.05])
def test_large_networks_get_rounds_close_to_the_bound_of_the_node_limits(min_rate, monkeypatch):
    """Greedy matchings suffice for that, and for twice the connectivity of equal rounds."""
    monkeypatch.setattr(relaxed, "EXACT_EDGES", 0)
    instance = large(min_rate)
    answer = matching_rounds.solve(instance, Run())
    result = pl.evaluate(instance, answer.plan)
    assert result.violations == check_certificate(instance, answer.certificate).violations == ()
    assert 0.8 * answer.certificate.value < result.value <= answer.certificate.value
    assert result.value > 2 * pl.solve(large(0.0), "uniform").value


@repeated("method", [initial_answer, matching_rounds.solve], quick=1, in_ci=ALL)
def test_minimum_rates_get_rounds_without_any_time(method):
    """Equal rounds alone would be below these minimum rates."""
    instance = large(0.1)
    answer = method(instance, Run(Budget(time_limit=1e-9)))
    assert answer.stopped_by == "time"
    assert pl.evaluate(instance, answer.plan).violations == ()


def test_coarse_peeling_serves_tiny_rates_and_exceeds_no_rate():
    """Rates over six orders of magnitude take fewer matchings than edges."""
    view = large(0.0).view
    used = 10 ** np.random.default_rng(0).uniform(-7, -1, view.edges)
    plan = peel_coarsely(view, used, 16, Run()).plan()
    served = matching_rates(view, plan) / used
    assert 0.997 <= served.min() <= served.max() <= 1 + 1e-12
    assert len(plan.share) < view.edges


def test_a_stop_within_the_peeling_still_beats_equal_rounds(monkeypatch):
    """The first matchings do not connect the network; equal rounds fill the rest of the time."""
    instance, run, greedy, steps = large(0.0), Run(), peeling.greedy_matching, itertools.count(1)

    def stopping(view, weight):
        if next(steps) == 8:
            run.stop()
        return greedy(view, weight)

    monkeypatch.setattr(peeling, "greedy_matching", stopping)
    answer = matching_rounds.solve(instance, run)
    result = pl.evaluate(instance, answer.plan)
    assert (answer.stopped_by, result.violations) == ("interrupt", ())
    assert result.value > 1.2 * pl.solve(instance, "uniform").value


@pytest.mark.exhaustive
def test_rounding_errors_of_the_lp_are_no_matchings():
    """The LP gave nine further matchings on this backbone, with shares below 1e-11."""
    pairs = (
        "lon-ams lon-par ams-fra par-fra par-mad mad-mrs mrs-mil par-mrs mil-zrh zrh-fra mil-vie "
        "vie-prg prg-fra prg-waw waw-sto sto-cph cph-ams dub-lon dub-ams vie-fra cph-fra"
    )
    edges = [dict(zip("ab", pair.split("-"), strict=True)) for pair in pairs.split()]
    data = {"problem": "gossip_rates", "algorithm": "a2cid2", "message_size": "250 MB"}
    topology = {"kind": "graph", "bandwidth": "5 Gbit/s", "edges": edges}
    result = pl.solve(data | {"topology": topology, "budget": {"matching": True}})
    assert result.is_optimal
    assert result.plan.share.min() > 1e-6
