"""The initial solution, which is built before a worker starts."""

import pickle

import pytest

from planner.models.entanglement_scheduling.evaluate import evaluate
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.solvers.contract import Budget, Run
from planner.solvers.entanglement_scheduling.common.jobs import jobs_of
from planner.solvers.entanglement_scheduling.common.root_bounds import root_bound
from planner.solvers.entanglement_scheduling.search.timetable.initial_solution import (
    initial_solution,
)
from planner.solvers.entanglement_scheduling.search.timetable.insertion import by_period
from planner.solvers.entanglement_scheduling.search.timetable.large_neighbourhoods import rounds


@pytest.fixture
def instance():
    """Return demands over one and over two hops of a line."""
    rows = [("0", "1", "3.125 Hz"), ("1", "2", "1.5625 Hz"), ("0", "2", "0.78125 Hz")]
    return EntanglementScheduling.model_validate({
        "problem": "entanglement_scheduling", "schema_version": 1, "name": "line",
        "topology": {"kind": "line", "size": 3},
        "workload": {"kind": "demands", "demands": [
            {"from": a, "to": b, "rate": rate, "min_fidelity": 0.6} for a, b, rate in rows]},
    })  # fmt: skip


def test_the_workers_copy_keeps_the_candidates_of_the_initial_solution(instance):
    run = Run(Budget(time_limit=60))
    assert initial_solution(instance, run) is None
    assert run.has_plan
    sent = pickle.loads(pickle.dumps(instance))
    assert sent.view.known_candidates.keys() == {0, 1, 2}


def test_demands_whose_candidates_are_not_found_in_time_are_left_out(instance, monkeypatch):
    instance.view.candidates_of(1)
    monkeypatch.setattr(
        "planner.solvers.entanglement_scheduling.search.timetable.initial_solution.SEARCH_SHARE",
        0.0,
    )
    monkeypatch.setattr(
        "planner.solvers.entanglement_scheduling.search.timetable.initial_solution.INSERTION_MARGIN",
        1e12,
    )
    answer = initial_solution(instance, Run(Budget(time_limit=60)))
    assert answer is not None
    assert answer.stopped_by == "time"
    assert "The time limit allowed a protocol search for 1 of 3 demands." in answer.notes
    found = evaluate(instance, answer.plan)
    assert found.violations == ()
    assert found.metrics["demands"] == ["demand1"]
    assert instance.view.known_candidates.keys() == {1}


def test_the_search_goes_on_after_the_first_insertion(instance, monkeypatch):
    monkeypatch.setattr(
        "planner.solvers.entanglement_scheduling.search.timetable.initial_solution.SEARCH_SHARE",
        0.0,
    )
    run = Run(Budget(time_limit=60))
    assert initial_solution(instance, run) is None
    assert len(run.incumbent.plan.demand) == 3


def test_a_share_of_the_time_limit_is_reserved_for_verification(instance):
    assert (
        initial_solution(instance, Run(Budget(time_limit=1000), elapsed=980)).stopped_by == "time"
    )
    assert initial_solution(instance, Run(Budget(time_limit=1000), elapsed=690)) is None
    assert initial_solution(instance, Run(elapsed=1e6)) is None


def test_demands_with_short_periods_are_inserted_first(instance):
    """Demands of a short period have the least choice of slots."""
    order = by_period(jobs_of(instance.view).jobs)
    assert [job.period for job in order] == sorted(job.period for job in order)


def test_demands_too_large_for_a_model_are_inserted_again(instance, monkeypatch):
    """A round whose model would be too large inserts in another order instead."""
    monkeypatch.setattr(rounds, "MAX_ROUND_INTERVALS", 0)
    monkeypatch.setattr(rounds, "build_model", None)
    view, run = instance.view, Run()
    search = rounds.NeighbourhoodSearch(view, run, root_bound(view, run))
    assert search.destroy_and_repair(search.run)
    assert search.schedule.starts.keys() == {0, 1, 2}
    assert not search.destroy_and_repair(search.run)
    assert search.schedule.starts.keys() == {0, 1, 2}
