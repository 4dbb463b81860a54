"""Local search: worked examples, large random steps, limits and incumbents."""

import numpy as np
import pytest
from repeats import ALL, repeated

from planner.models.flow_splitting.network.routes import Routes
from planner.solvers.contract import Budget, Run
from planner.solvers.flow_splitting.common.heuristics.construction import random_routes
from planner.solvers.flow_splitting.search.fabric import routing
from planner.solvers.flow_splitting.search.fabric.tabu.placement import Placement

GAP = [
    (0, 1, 2), (2, 3, 2), (3, 0, 2), (3, 1, 2), (0, 3, 1),
    (0, 2, 1), (1, 2, 1), (1, 0, 1), (1, 3, 1), (1, 0, 1),
]  # fmt: skip


@pytest.fixture
def random_flows(between_leaves):
    """Return a function that builds a fabric with flows of random sizes between random leaves."""

    def build(flows, *, leaves, **fields):
        rng = np.random.default_rng(0)
        source, target = rng.integers(0, leaves, (2, flows))
        size = rng.uniform(1.0, 10.0, flows)
        return between_leaves(source, target, size, leaves=leaves, **fields)

    return build


@pytest.mark.parametrize(
    ("sizes", "links", "value"),
    [([5, 5, 4, 4, 3, 3, 3], 3, 9.0), ([7, 7, 6, 6, 5, 5, 4, 4, 4], 4, 12.0)],
)
def test_improves_on_longest_first(parallel, judge, sizes, links, value):
    """The worked examples on which LPT fails are solved."""
    instance = parallel(sizes, spines=links, splitting="whole")
    found, _ = judge(instance, routing.solve(instance, Run()))
    assert found.objective.value == value


def test_finds_the_unsplittable_optimum_above_the_splittable_one(on_fabric, judge):
    flows = [(f"leaf{source}", f"leaf{target}", size) for source, target, size in GAP]
    instance = on_fabric(leaves=4, spines=2, link_rate=2.0, flows=flows, splitting="whole")
    found, _ = judge(instance, routing.solve(instance, Run()))
    assert found.objective.value == 1.5


def test_two_failures_leave_a_link_for_every_flow(on_fabric, judge):
    """After two failures 15 unsplit flows per leaf fit on one link each, on 15 or 16 spines."""
    failed = [{"leaf": f"leaf{number}", "spine": f"spine{number}"} for number in range(2)]
    instance = on_fabric(
        leaves=16, spines=16, failed_links=failed, demands={"uniform": 1.0}, splitting="whole"
    )
    found, bound = judge(instance, routing.solve(instance, Run()))
    assert found.objective.value == 1.0
    assert bound.bounds["completion_time"] == pytest.approx(1.0, rel=1e-9)


def test_slow_link_stays_empty(on_fabric, judge):
    """A flow that alone would overload a slow link is not moved there."""
    slow = [{"leaf": "leaf1", "spine": "spine1", "down_rate": 0.25}]
    flows = [("leaf0", "leaf1", 1)] * 2
    instance = on_fabric(leaves=2, spines=2, link_overrides=slow, flows=flows, splitting="whole")
    found, _ = judge(instance, routing.solve(instance, Run()))
    assert found.objective.value == 2.0


@repeated(("flows", "leaves", "spines"), [(500, 4, 4), (6_000, 16, 12)], quick=1, in_ci=ALL)
def test_many_flows_meet_the_bound(random_flows, judge, flows, leaves, spines):
    """Flows of random sizes end within a millionth of the bound, which counts as optimal."""
    instance = random_flows(flows, leaves=leaves, spines=spines, splitting="whole")
    found, bound = judge(instance, routing.solve(instance, Run()))
    assert found.objective.value <= bound.bounds["completion_time"] * (1 + 1e-6)


def test_failed_and_parallel_links(random_flows, judge):
    """Lanes are chosen on both sides, and links that are down are not used."""
    failed = [
        {"leaf": "leaf0", "spine": "spine0", "links": 1},
        {"leaf": "leaf1", "spine": "spine2"},
    ]
    instance = random_flows(
        300,
        leaves=5,
        spines=3,
        parallel_links=2,
        failed_links=failed,
        splitting="whole",
    )
    found, bound = judge(instance, routing.solve(instance, Run(Budget(gap=1e-2))))
    assert found.objective.value <= bound.bounds["completion_time"] * 1.05


def test_the_predicted_cost_change_of_a_swap_matches_recomputation(random_flows):
    instance = random_flows(40, leaves=3, spines=2, parallel_links=2)
    routes = Routes(instance.view.fabric, instance.view.steps[0].flows)
    parts, time = random_routes(routes, np.random.default_rng(0)), 10.0

    def cost(route):
        times = routes.times(routes.loads(parts._replace(route=route)))
        return np.square(np.maximum(times / time - 1, 0)).sum()

    state = Placement(routes, parts, time)
    on, beside = state.subflows_near(int(state.utilisation.argmax()))
    change = state.swap_costs(on, beside).sum(axis=0)
    assert change.min() < 0
    for row, column in np.ndindex(change.shape):
        route, pair = parts.route.copy(), [on[row], beside[column]]
        route[pair] = route[pair[::-1]]
        assert change[row, column] == pytest.approx(cost(route) - cost(parts.route))


def test_stops_at_the_time_limit_with_a_plan(random_flows, judge):
    """A limit already reached still leaves the first placement, marked as stopped."""
    instance = random_flows(40, leaves=4, spines=3, splitting="whole")
    run = Run(Budget(time_limit=1.0), elapsed=2.0)
    answer = routing.solve(instance, run)
    judge(instance, answer)
    assert answer.stopped_by == "time"
    assert not answer.deterministic
    assert run.incumbent is not None


@pytest.mark.exhaustive
def test_same_seed_same_plan(random_flows):
    instance = random_flows(40, leaves=4, spines=3, splitting="whole")
    plans = [routing.solve(instance, Run(seed=3)).plan for _ in range(2)]
    assert (plans[0].spine == plans[1].spine).all()
