"""A model fits the default plan to added constraints: laws that hold for each core problem."""

import random
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

import pytest
import seeded_questions as questions

import planner as pl
from planner.solvers import by_formulation
from planner.solvers.engines.outcome import Outcome, Status

TOLERANCE = 2e-4


class Limit(NamedTuple):
    """A quantity of a plan, which constraints limit from above."""

    expression: Any
    measure: Callable[[pl.Result], float]
    lower_cap: float
    """A limit that the default plan exceeds."""


def sharding_memory(model, default):
    def measure(result):
        return result.metrics["memory"]

    return Limit(model.variables["memory"], measure, 0.9 * measure(default))


def first_stage(model, default):
    def measure(result):
        return result.plan.stages[0].layers

    return Limit(model.variables["layers"][0], measure, measure(default) - 1)


def experts_on_first_gpu(model, default):
    slots = default.plan.experts.shape[1] // 4
    together = default.plan.experts[0, :slots].tolist()

    def measure(result):
        return sum(expert in together for expert in result.plan.experts[0, :slots])

    expression = sum(model.variables["copies"][0, expert, 0] for expert in together)
    return Limit(expression, measure, slots - 1)


def admitted_demands(model, default):
    served = default.plan.demand.tolist()
    admitted = list(model.variables["admitted"].values())

    def measure(result):
        return len(set(served) & set(result.plan.demand.tolist()))

    return Limit(sum(admitted[demand] for demand in served), measure, len(served) - 1)


def busiest_edge(quantity, family, model, default):
    def measure(result):
        edges = result.to_networkx().edges
        return edges[busiest][quantity] if busiest in edges else 0

    edges = default.to_networkx().edges
    busiest = max(edges, key=lambda edge: edges[edge][quantity])
    return Limit(model.variables[family][busiest], measure, 0.9 * measure(default))


def splittable_wan(rng):
    data = questions.wan(rng)
    data["workload"]["splitting"] = "free"
    return data


def single_experts(rng):
    return questions.experts(rng) | {"limits": {"extra_slots": 0}}


CASES = {
    "flows": (splittable_wan, None, partial(busiest_edge, "utilisation", "utilisation")),
    "training": (questions.training, None, first_stage),
    "sharding": (questions.sharding, None, sharding_memory),
    "experts": (single_experts, "linear", experts_on_first_gpu),
    "experts_cp": (single_experts, "cp", experts_on_first_gpu),
    "gossip_rates": (questions.gossip, None, partial(busiest_edge, "rate", "rate")),
    "gossip_weights": (
        lambda rng: questions.gossip(rng, ("dsgd",)),
        None,
        partial(busiest_edge, "weight", "weight"),
    ),
    "timetable": (partial(questions.quantum, mode="timetable"), None, admitted_demands),
    "reservations": (partial(questions.quantum, mode="reservations"), None, admitted_demands),
}
seeded = questions.seeded(CASES, quick=["experts", "reservations"])


def case(name, seed):
    """Return the default result, the model, and a quantity to limit."""
    question, kind, limit_of = CASES[name]
    data = question(random.Random(seed))
    default = pl.solve(data)
    model = pl.formulate(data, kind)
    return default, model, limit_of(model, default)


def is_no_worse(value, other, sense):
    sign = 1 if sense == "min" else -1
    return sign * (value - other) <= TOLERANCE * abs(other)


def without_time(formulation, backend, *_):
    return Outcome(status=Status.UNKNOWN, backend=backend, version="", stopped_by="time")


@seeded
def test_a_constraint_that_the_default_plan_meets_costs_nothing(name, seed, monkeypatch):
    default, model, limit = case(name, seed)
    model.add(limit.expression <= limit.measure(default))
    results = [model.solve(time_limit=0.2)]
    monkeypatch.setattr(by_formulation, "_run_engine", without_time)
    results.append(model.solve())

    for result in results:
        assert is_no_worse(result.value, default.value, default.objective.sense)
        assert is_no_worse(default.bound, result.bound, default.objective.sense)
        assert result.stopped_by != "interrupt"
        assert result.is_extended
        assert pl.verify(result).ok


@seeded
def test_a_constraint_that_the_default_plan_violates_is_met(name, seed, monkeypatch):
    default, model, limit = case(name, seed)
    model.add(limit.expression <= limit.lower_cap)
    result = model.solve(workers=1)
    if name == "flows" and result.is_infeasible:  # The link may be part of a full cut.
        return

    assert limit.measure(result) <= limit.lower_cap * (1 + TOLERANCE)
    assert is_no_worse(result.bound, result.value, default.objective.sense)
    assert pl.verify(result).ok

    monkeypatch.setattr(by_formulation, "_run_engine", without_time)
    assert model.solve().plan is None


EXPERTS = {
    "problem": "expert_placement",
    "topology": {"gpus": 2},
    "workload": {"loads": [[9, 1, 3, 5]]},
}
BEST = {"kind": "placement", "experts": [[0, 1, 2, 3]]}
WORST = {"kind": "placement", "experts": [[0, 3, 1, 2]]}


def by_bound(model, variable):
    if model.library == "pulp":
        variable.upBound = 0
    else:
        variable.proto.domain[1] = 0


def by_own_variable(model, variable):
    if model.library == "pulp":
        own = model.model.add_variable("own", 0, 0)
        own.varValue = 1  # As if left by an earlier solve.
    else:
        own = model.model.new_int_var(0, 0, "own")
    model.add(variable <= own)


def by_library(model, variable):
    if model.library == "pulp":
        model.model.add(variable == 0)
    else:
        model.model.add_allowed_assignments([variable], [(0,)])


@pytest.mark.parametrize("kind", ["linear", "cp"])
@pytest.mark.parametrize("forbid", [by_bound, by_own_variable, by_library])
def test_a_start_is_not_kept_against_a_change_of_another_form(kind, forbid):
    model = pl.formulate(EXPERTS, kind, around=BEST)
    forbid(model, model.variables["copies"][0, 0, 0])
    assert model.solve(workers=1).plan.experts.tolist() == [[2, 3, 0, 1]]


def test_a_start_is_not_kept_against_an_edited_row():
    model = pl.formulate(EXPERTS, around=BEST)
    model.model.get_constraint_by_name("slots_0").changeRHS(5)
    assert model.solve().is_infeasible


@pytest.mark.parametrize(("around", "searches"), [(BEST, 1), (WORST, 2)])
def test_a_search_gets_all_the_time_only_after_it_has_gained(around, searches, monkeypatch):
    engine = by_formulation._run_engine
    limits = []

    def unfinished(formulation, backend, model, run, report=None, hint=None):
        outcome = engine(formulation, backend, model, run, report, hint)
        if hint is None:
            return outcome
        limits.append(run.remaining())
        found = {"values": outcome.values, "objective": outcome.objective, "stopped_by": "time"}
        return Outcome(status=Status.FEASIBLE, backend=backend, version="", **found)

    monkeypatch.setattr(by_formulation, "_run_engine", unfinished)
    assert pl.formulate(EXPERTS, around=around).solve(time_limit=1e6).value == 10
    assert limits == pytest.approx([0.25e6, 1e6][:searches], rel=0.01)


def test_a_search_for_the_users_objective_gets_all_the_time_at_once(monkeypatch):
    engine = by_formulation._run_engine
    limits = []

    def recorded(formulation, backend, model, run, report=None, hint=None):
        if hint is not None:
            limits.append(run.remaining())
        return engine(formulation, backend, model, run, report, hint)

    monkeypatch.setattr(by_formulation, "_run_engine", recorded)
    model = pl.formulate(EXPERTS, around=BEST)
    model.model.setObjective(model.variables["copies"][0, 0, 0])
    assert 0 in model.solve(time_limit=1e6).plan.experts[0, 2:]
    assert limits == pytest.approx([1e6], rel=0.01)


def test_ctrl_c_during_the_default_solve_ends_formulate(monkeypatch):
    interrupted = pl.solve(EXPERTS).model_copy(update={"stopped_by": "interrupt"})
    monkeypatch.setattr("planner.api.formulate.solve", lambda _: interrupted)
    with pytest.raises(KeyboardInterrupt):
        pl.formulate(EXPERTS)


def test_a_start_that_meets_the_constraints_and_its_bound_needs_no_solver(monkeypatch):
    model = pl.formulate(EXPERTS | {"workload": {"loads": [[1, 2, 3, 4]]}})
    model.add(model.variables["copies"][0, 0, 0] <= 1)
    monkeypatch.setattr(by_formulation, "_run_engine", None)
    result = model.solve()
    assert (result.value, result.status, result.bound_verified) == (5, "optimal", True)


def test_without_time_a_start_that_meets_the_constraints_is_returned_at_once(monkeypatch):
    model = pl.formulate(EXPERTS, around=WORST)
    model.add(model.variables["copies"][0, 0, 0] <= 1)
    monkeypatch.setattr(by_formulation, "_run_engine", None)
    result = model.solve(time_limit=1e-9)
    assert (result.value, result.stopped_by) == (14, "time")


@pytest.mark.parametrize("kind", ["linear", "cp"])
def test_the_keys_of_copies_number_failed_gpus_too(kind):
    model = pl.formulate(EXPERTS | {"topology": {"gpus": 3, "failed_gpus": [1]}}, kind)
    assert {gpu for _, _, gpu in model.variables["copies"]} == {0, 2}
