"""Rules on a quantum network, against brute force over its candidate reservations."""

import itertools

import numpy as np
import pytest
from repeats import repeated
from ruled_instances import quantum, rule

import planner as pl
from planner.models.entanglement_scheduling import MODEL
from planner.models.entanglement_scheduling.costs.reservations import candidates_of
from planner.models.entanglement_scheduling.plan import ReservationPlan


@pytest.fixture(autouse=True)
def _in_process(monkeypatch):
    monkeypatch.setenv("PLANNER_IN_PROCESS", "1")


def feasible_plans(instance):
    """Yield each feasible choice of candidates, with its value and the nodes of each demand."""
    view = instance.view
    choices = [
        [(), *(candidate.reservations for candidate in candidates_of(view, demand))]
        for demand in range(len(view.demands))
    ]
    for chosen in itertools.product(*choices):
        plan = ReservationPlan(reservations=tuple(itertools.chain(*chosen)))
        evaluation = MODEL.evaluate(instance, plan)
        if not evaluation.violations:
            links = [[link for each in of_demand for link in each.links] for of_demand in chosen]
            nodes = [set(view.network.ends[route].ravel().tolist()) for route in links]
            yield plan, evaluation.objective.value, nodes


@repeated("seed", range(60), quick=1, in_ci=12)
def test_solve_and_evaluator_agree_with_brute_force(seed):
    rng = np.random.default_rng(seed)
    repeater, most, least = rng.integers([4, 3, 3]).tolist()
    instance = quantum(
        rule("visits", "busy", where={"node": f"r{repeater}"}, at_most=most),
        rule("admitted", "small", where={"demand": "d[0-1]"}, at_least=least),
        seed=seed,
    )
    free = pl.load(quantum(seed=seed))

    plans, values, is_met = [], [], []
    for plan, value, nodes in feasible_plans(free):
        visits = sum(repeater in route for route in nodes)
        plans.append(plan)
        values.append(value)
        is_met.append(visits <= most and sum(map(bool, nodes[:2])) >= least)

    result = pl.solve(instance)
    assert pl.verify(result)
    best = max(itertools.compress(values, is_met), default=None)
    assert result.value == best
    # The model has only the candidates, so it cannot prove that there is no plan.
    assert result.status == ("unknown" if best is None else "optimal")
    assert best is not None or "`small`" in result.headline
    assert pl.evaluator(instance, around=plans[0])(plans).feasible.tolist() == is_met


def routes_of(result):
    """Return the names of the nodes on the route of each admitted demand of a timetable."""
    links = quantum()["topology"]["links"]
    routes = {}
    for demand, protocol in zip(result.plan.demand, result.plan.protocol, strict=True):
        steps = result.plan.protocols[protocol].operations
        routes[demand] = {
            node for step in steps if step.kind == "link" for node in links[step.link]
        }
    return routes


@pytest.mark.exhaustive
@pytest.mark.parametrize("mode", ["timetable", "auto"])
def test_fractional_factors_and_limits_are_exact(mode):
    terms = [{"where": {"demand": "d3"}, "times": 0.57}, {"where": {"demand": "d[0-2]"}}]
    instance = quantum(rule("admitted", terms=terms, at_most=1.57), mode=mode)
    result = pl.solve(instance, workers=1)
    assert result.plan.demand.tolist() == [2, 3]
    assert result.baselines["without constraints"].objective.value == 15

    lightest = rule("admitted", "lightest", where={"demand": "d0"}, at_least=0.5)
    rounded = quantum(lightest, rule("admitted", at_most=1.9), mode=mode)
    assert pl.solve(rounded, workers=1).plan.demand.tolist() == [0]


@pytest.mark.exhaustive
def test_a_timetable_takes_a_detour_that_the_default_search_does_not_offer():
    fields = {"mode": "timetable", "demands": 1}
    fields["workload"] = {
        "demands": [{"name": "d0", "from": "u0", "to": "u2", "min_fidelity": 0.7, "rate": "2 Hz"}]
    }
    free = pl.solve(quantum(**fields), workers=1)
    (used,) = routes_of(free)[0] & {"r1", "r3"}

    instance = quantum(rule("visits", where={"node": used}, at_most=0), **fields)
    result = pl.solve(instance, workers=1)
    assert used not in routes_of(result)[0]
    assert pl.verify(result)
    for around, is_feasible in ((free, False), (result, True)):
        assert pl.evaluator(instance, around=around)(around).feasible == is_feasible


@pytest.mark.exhaustive
def test_the_expressions_of_a_quantity_have_its_values():
    import pulp

    instance = pl.load(quantum(rule("visits", where={"node": "r0"}, at_most=1)))
    formulation = pl.formulate(instance)
    formulation.model.solve(pulp.HiGHS(msg=False))
    plan = formulation.plan()
    for quantity in MODEL.quantities:
        entries = formulation.quantities[quantity.name]
        expected = quantity.values(instance, plan, MODEL.evaluate(instance, plan))
        assert [round(pulp.value(entry)) for entry in entries] == list(expected)


def test_the_method_formulation_refutes_no_rule_within_its_candidates():
    result = pl.solve(quantum(rule("admitted", at_least=5)), "formulation")
    assert result.status == "unknown"
