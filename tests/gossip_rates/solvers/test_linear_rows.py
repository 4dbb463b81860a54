"""Linear added constraints: optimum, bound and prices of the built-in interior-point method."""

import itertools
import random

import cvxpy as cp
import networkx as nx
import numpy as np
import pytest
from repeats import repeated

import planner as pl

QUESTIONS = {
    "mixing": {"objective": "fastest_mixing", "budget": {"node": 1}},
    "dadao": {"algorithm": "dadao", "budget": {"node": 1}},
    "resistance": {"objective": "total_resistance", "budget": {"node": 1}},
    "clocks": {"objective": "gradient_rate", "budget": {"clock": 2}},
    "dsgd": {"algorithm": "dsgd"},
    "markov": {"objective": "fmmc"},
    "lazy": {"objective": "fdla", "min_eigenvalue": 0.1},
    "messages": {"objective": "fewest_messages"},
}
ROWS = {
    "budget": lambda first, second, limit: first + second <= limit,
    "ratio": lambda first, second, limit: first - 0.3 * second <= limit - 0.1,
    "floor": lambda first, second, limit: -first <= limit - 0.55,
    "equation": lambda first, second, limit: first == limit,
}


def question(name, seed=0):
    graph = nx.connected_watts_strogatz_graph(8, 4, 0.5, seed=seed)
    return pl.load({"problem": "gossip_rates", "topology": graph, **QUESTIONS[name]})


def edge_variables(formulation):
    """Return the rates, relative rates or weights, by edge."""
    return next(iter(formulation.variables.values()))


def solved(instance, row, limit=0.1, **options):
    formulation = pl.formulate(instance)
    first, second, *_ = edge_variables(formulation).values()
    formulation.add(ROWS[row](first, second, limit), "mine")
    return formulation, formulation.solve(**options)


def price_of(formulation):
    return formulation.shadow_prices().set_index("constraint").price["mine"]


CASES = [
    ("mixing", "budget"),
    ("dadao", "ratio"),
    ("resistance", "floor"),
    ("clocks", "equation"),
    ("dsgd", "budget"),
    ("markov", "ratio"),
    ("lazy", "floor"),
]
CASES += [case for case in itertools.product(list(QUESTIONS)[:-1], ROWS) if case not in CASES]
# The default plans meet the usual floor of 0.45, and so need no solver. These floors bind.
LIMITS = {(name, "floor"): 0.0 for name in ("mixing", "dsgd", "markov")}
LIMITS["clocks", "floor"] = -1.15


@repeated(("name", "row"), CASES, quick=7)
def test_the_optimum_is_that_of_clarabel_and_the_price_a_finite_difference(name, row):
    instance = question(name)
    limit = LIMITS.get((name, row), 0.1)
    formulation, result = solved(instance, row, limit)
    assert result.is_optimal
    assert pl.verify(result).ok
    assert result.provenance.solver == "the built-in interior-point method"
    _, by_clarabel = solved(instance, row, limit, backend="clarabel")
    assert result.value == pytest.approx(by_clarabel.value, 1e-5)

    looser, tighter = (solved(instance, row, limit + step)[1].value for step in (1e-3, -1e-3))
    assert price_of(formulation) == pytest.approx((looser - tighter) / 2e-3, rel=0.01)


def test_relative_rates_take_ratios_and_leave_constants_to_clarabel():
    instance = question("messages")
    formulation, result = solved(instance, "ratio")
    reference, by_clarabel = solved(instance, "ratio", backend="clarabel")
    assert result.provenance.solver == "the built-in interior-point method"
    assert result.value == pytest.approx(by_clarabel.value, rel=1e-5)
    assert price_of(formulation) == pytest.approx(price_of(reference), rel=1e-3)
    assert "clarabel" in solved(instance, "budget")[1].provenance.backends


@pytest.mark.parametrize("name", ["mixing", "dsgd"])
def test_the_bound_holds_against_a_grid_of_plans(name):
    data = {"problem": "gossip_rates", "topology": nx.cycle_graph(3), **QUESTIONS[name]}
    _, result = solved(data, "budget", limit=0.4)

    incidence = nx.incidence_matrix(nx.cycle_graph(3), oriented=True).toarray()
    grid = np.array(list(itertools.product(np.arange(41) / 50, repeat=3)))
    grid = grid[grid[:, 0] + grid[:, 1] <= 0.4 + 1e-9]
    eigenvalues = np.linalg.eigvalsh(np.einsum("ie,pe,je->pij", incidence, grid, incidence))
    if name == "mixing":
        is_within_budget = (grid @ abs(incidence).T <= 1 + 1e-9).all(axis=1)
        best = eigenvalues[is_within_budget, 1].max()
    else:
        best = np.abs(1 - eigenvalues[:, 1:]).max(axis=1).min()
    assert result.bound == pytest.approx(best, rel=1e-6)  # The grid contains an optimum.


@repeated("name", list(QUESTIONS), quick=["clocks", "dsgd", "messages"])
def test_a_row_that_the_default_plan_meets_keeps_it_without_time(name):
    instance = question(name)
    formulation = pl.formulate(instance)
    formulation.add([value <= 1e3 for value in edge_variables(formulation).values()])
    formulation.add([calls >= 0 for calls in formulation.variables.get("calls", {}).values()])
    assert formulation.solve(time_limit=1e-9).value == pl.solve(instance).value


@pytest.mark.parametrize("name", ["dadao", "markov"])
def test_a_forbidden_edge_gets_the_price_of_its_first_unit(name):
    formulation, result = solved(question(name), "budget", limit=0.0)
    assert not result.plan.rate[:2].any()
    gain = solved(question(name), "budget", limit=1e-4)[1].value - result.value
    assert price_of(formulation) == pytest.approx(gain / 1e-4, rel=0.01)


def test_a_matrix_of_rows_has_a_price_for_each_entry():
    prices = []
    for backend in ("newton", "clarabel"):
        formulation = pl.formulate(question("mixing"))
        a, b, c, d, *_ = edge_variables(formulation).values()
        formulation.add(cp.bmat([[a, b], [c, d]]) <= np.array([[9, 0.02], [0.05, 9]]), "mine")
        formulation.solve(backend=backend)
        prices.append(price_of(formulation).to_numpy())
    assert prices[0] == pytest.approx(prices[1], abs=1e-4)


@pytest.mark.parametrize(
    ("name", "rows", "labels"),
    [
        ("mixing", lambda edges: [edges[0] >= 0.5, edges[0] <= 0.4], ("a", "b")),
        ("mixing", lambda edges: [edges[0] <= 0.5, sum(edges) <= 0], ("b",)),
        ("lazy", lambda edges: [cp.hstack(edges) >= 0.3, edges[0] <= 5], ("a",)),
    ],
)
def test_infeasible_rows_are_named(name, rows, labels):
    formulation = pl.formulate(question(name))
    for label, row in zip("ab", rows(list(edge_variables(formulation).values())), strict=True):
        formulation.add(row, label)
    assert formulation.solve().is_infeasible
    assert formulation.conflict.labels == labels


def test_an_eigenvalue_limit_on_a_complete_graph():
    """There, equal weights have the same effect as the limit of phase one."""
    data = {"problem": "gossip_rates", "topology": nx.complete_graph(8), "min_eigenvalue": 0}
    formulation = pl.formulate(data | {"objective": "fdla"})
    weight = list(edge_variables(formulation).values())
    formulation.add([weight[0] == 0.7 * weight[27] + 0.1 * weight[1], weight[2] == weight[7]])
    result = formulation.solve()
    assert result.gap < 1e-5
    assert formulation.shadow_prices().price.any()
    assert result.value == pytest.approx(formulation.solve(backend="clarabel").value, rel=1e-5)


def test_other_changes_go_to_clarabel():
    formulation = pl.formulate(question("mixing"))
    first, *_ = edge_variables(formulation).values()
    formulation.add(first**2 <= 0.0004)
    result = formulation.solve()
    assert (result.provenance.solver, result.plan.rate[0]) == (
        "Clarabel",
        pytest.approx(0.02, 1e-4),
    )

    formulation = pl.formulate(question("mixing"))
    first, *_ = edge_variables(formulation).values()
    formulation.model = cp.Problem(cp.Maximize(first), formulation.model.constraints)
    with pytest.raises(pl.CapabilityError, match="Choose the back end `clarabel` or `scs`"):
        formulation.solve(backend="newton")


def test_a_norm_without_a_gradient_limits_all_rates():
    formulation = pl.formulate(question("mixing"))
    rates = cp.hstack(list(edge_variables(formulation).values()))
    formulation.add(cp.norm(rates, "inf") <= 0.02)
    assert formulation.solve().plan.rate.max() == pytest.approx(0.02, rel=1e-4)


def test_a_plan_outside_the_domain_of_a_constraint_does_not_meet_it():
    instance = question("mixing")
    least = 1.1 * pl.solve(instance).plan.rate[0] + 0.01
    formulation = pl.formulate(instance)
    first, *_ = edge_variables(formulation).values()
    formulation.add(cp.inv_pos(first - least) <= 100)
    assert formulation.solve().plan.rate[0] == pytest.approx(least + 0.01, rel=1e-3)


def test_the_method_formulation_stays_an_independent_check():
    assert pl.solve(question("mixing"), "formulation").provenance.solver == "Clarabel"


def test_the_solution_satisfies_the_whole_model():
    formulation, result = solved(question("dadao"), "budget")
    assert max(np.max(row.violation()) for row in formulation.model.constraints) < 1e-6
    assert pl.evaluate(question("dadao"), formulation.plan()).value == pytest.approx(result.value)


@repeated("seed", [3, 24, 27], quick=1)
def test_a_tree_of_unequal_links_is_solved_to_the_end(seed):
    """These need a central start, and the higher accuracy of the total resistance."""
    rng = random.Random(seed)
    edges = [
        {"a": f"w{a}", "b": f"w{b}", "latency": f"{rng.choice([1, rng.randint(1, 200)])} ms"}
        for a, b in nx.random_labeled_tree(16, seed=seed).edges
    ]
    topology = {"kind": "graph", "bandwidth": "10 Gbit/s", "edges": edges}
    data = {"problem": "gossip_rates", "message_size": "4 MB", "topology": topology}
    assert pl.formulate(data | QUESTIONS["resistance"]).solve().gap < 1e-8


@pytest.mark.parametrize(("name", "limit"), [("mixing", np.inf), ("dsgd", 1e18)])
def test_an_infinite_limit_has_no_price(name, limit):
    formulation, result = solved(question(name), "budget", limit)
    assert result.is_optimal
    assert price_of(formulation) == 0
    assert "SDP, by the built-in interior-point method" in " ".join(str(result).split())
    assert solved(question(name), "budget", -limit)[1].is_infeasible
