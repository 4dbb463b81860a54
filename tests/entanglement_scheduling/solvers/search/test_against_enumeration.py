"""Exact methods match enumeration, and heuristics never beat it."""

from collections.abc import Callable

import pytest
from repeats import repeated

from planner.models.entanglement_scheduling import check_certificate
from planner.models.entanglement_scheduling.proofs.enumeration import enumerate_all
from planner.solvers.contract import Answer, Run
from planner.solvers.entanglement_scheduling.baselines import arrival_order
from planner.solvers.entanglement_scheduling.common.answers import answer_for, starts_of
from planner.solvers.entanglement_scheduling.common.jobs import jobs_of
from planner.solvers.entanglement_scheduling.common.root_bounds import root_bound
from planner.solvers.entanglement_scheduling.formulation.scarce_pools import independent_components
from planner.solvers.entanglement_scheduling.search.timetable import exact
from planner.solvers.entanglement_scheduling.search.timetable.incumbent import ScheduleIncumbent
from planner.solvers.entanglement_scheduling.search.timetable.insertion import greedy_schedule
from planner.solvers.entanglement_scheduling.search.timetable.large_neighbourhoods import (
    method as lns_method,
)

from .small_instances import demands, draw, judged, run_for, tasks

LIMITS = [
    {"jitter": "windows"},
    {"jitter": "zero"},
    {"jitter": "10 ms"},
    {"jitter": "windows", "wrap": True},
    {"jitter": "zero", "wrap": True},
    {"jitter": "20 ms", "wrap": True},
]
NAMES = [f"{each['jitter']}-{each.get('wrap', False)}" for each in LIMITS]


@pytest.mark.parametrize("limits", LIMITS, ids=NAMES)
@repeated("seed", [0, 1, 2, 3, 4, 6, 7], quick=[1], in_ci=3)
def test_windows_proves_the_optimum_or_infeasibility(seed: int, limits: dict[str, object]) -> None:
    instance = draw(seed, **limits)
    truth = enumerate_all(instance)
    assert truth is not None
    answer = exact.windows(instance, run_for())
    found = judged(instance, answer)
    if truth.value is None:
        assert answer.infeasible
        return
    assert found is not None
    assert found.objective.value == pytest.approx(truth.value, rel=1e-12)
    bounds = [] if answer.solver_bound is None else [answer.solver_bound]
    if answer.certificate is not None:
        checked = check_certificate(instance, answer.certificate)
        assert checked.violations == ()
        bounds.append(checked.bounds[instance.objective])
    assert min(bounds) == pytest.approx(truth.value, rel=1e-9)


@repeated("seed", range(20, 32), quick=1, in_ci=4)
def test_strict_is_exact_at_zero_jitter(seed: int) -> None:
    """The modular constraints allow what strictly periodic starts allow, and no more."""
    instance = draw(seed, jitter="zero", wrap=bool(seed % 2))
    truth = enumerate_all(instance)
    assert truth is not None
    found = judged(instance, exact.strict(instance, run_for()))
    value = None if found is None else found.objective.value
    assert value == pytest.approx(truth.value) if truth.value is not None else value is None


@pytest.mark.parametrize(
    "solve",
    [exact.strict, arrival_order.solve, lns_method.solve],
    ids=["strict", "arrival", "lns"],
)
@repeated("seed", range(40, 46), quick=1, in_ci=2)
def test_other_methods_are_feasible_and_never_beat_the_optimum(
    seed: int, solve: Callable[..., Answer]
) -> None:
    instance = draw(seed, jitter="windows")
    truth = enumerate_all(instance)
    assert truth is not None
    found = judged(instance, solve(instance, run_for()))
    if found is not None:
        assert truth.value is not None
        assert found.objective.value is not None
        assert found.objective.value <= truth.value * (1 + 1e-12)


@pytest.mark.parametrize("limits", LIMITS[::2], ids=NAMES[::2])
@repeated("seed", range(50, 58), quick=[1], in_ci=2)
def test_admitting_more_leaves_no_demand_that_fits(seed: int, limits: dict[str, object]) -> None:
    """From a single admitted demand, it ends with a set to which enumeration can add none."""
    instance = draw(seed, **limits)
    view, run = instance.view, run_for()
    jobs = jobs_of(view)
    starts = greedy_schedule(view, jobs.jobs[-1:], run.stopping)
    if any(job.mandatory for job in jobs.jobs):
        starts = starts_of(view, exact.windows(instance, run).plan)
    if starts is None:
        return  # The mandatory demands have no schedule.
    incumbent = ScheduleIncumbent(view, run, root_bound(view, run), starts)
    incumbent.admit_more(run, independent_components(jobs))
    assert judged(instance, answer_for(view, incumbent.starts, incumbent.proof)) is not None
    assert set(starts) <= set(incumbent.starts)
    rows = instance.model_dump(mode="json", by_alias=True)["workload"]["tasks"]
    for refused in {job.demand for job in jobs.jobs} - set(incumbent.starts):
        required = [
            row | {"mandatory": at in (refused, *incumbent.starts)} for at, row in enumerate(rows)
        ]
        assert enumerate_all(tasks(required, limits=limits)).value is None


def test_local_search_starts_from_the_previous_plan() -> None:
    """Even with no time for a round, its plan is as good as the one that it was given."""
    instance = demands(("0", "2", 0.6, 6.25), ("0", "1", 0.6, 25), ("1", "2", 0.6, 12.5))
    best = exact.windows(instance, run_for())
    assert best.objective
    stopped = Run(previous=best.plan)
    stopped.stop()
    found = judged(instance, lns_method.solve(instance, stopped))
    assert found.objective.value == best.objective
