"""Worked examples of zero jitter and of failures of EDF. Tasks are (length, period)."""

import pytest

import planner as pl
from planner.models.entanglement_scheduling import check_certificate
from planner.solvers.engines import cpsat
from planner.solvers.engines.outcome import Outcome, Status
from planner.solvers.entanglement_scheduling.baselines import arrival_order
from planner.solvers.entanglement_scheduling.search.timetable import exact

from .small_instances import judged, one_qubit, run_for, tasks


def test_zero_jitter_excludes_what_windows_allow() -> None:
    """(3, 8) and (3, 12) share no qubit strictly periodically: g = 4 leaves no residue."""
    rigid = one_qubit((3, 8), (3, 12), limits={"jitter": "zero"})
    answer = exact.windows(rigid, run_for())
    assert answer.infeasible
    assert answer.certificate is not None
    assert check_certificate(rigid, answer.certificate).infeasible
    free = one_qubit((3, 8), (3, 12))
    assert judged(free, exact.windows(free, run_for())) is not None


def test_inserted_idle_time() -> None:
    """(2, 6) and (8, 16) need a slot left idle, which earliest deadline first never does."""
    instance = one_qubit((2, 6), (8, 16), mandatory=False)
    for solve in (exact.windows, arrival_order.solve):
        found = judged(instance, solve(instance, run_for()))
        assert found is not None
        assert found.metrics["admitted"] == 2


def test_full_use_may_be_impossible() -> None:
    """(2, 4) and (6, 12) fill the qubit, yet 6 slots fit between no two of the first."""
    instance = one_qubit((2, 4), (6, 12))
    answer = exact.windows(instance, run_for())
    assert answer.infeasible
    assert answer.plan is None
    fits = one_qubit((2, 4), (4, 12))
    assert judged(fits, exact.windows(fits, run_for())) is not None


def test_failure_of_strict_periodicity_does_not_prove_infeasibility() -> None:
    answer = exact.strict(one_qubit((3, 8), (3, 12)), run_for())
    assert answer.plan is None
    assert not answer.infeasible


def test_stopped_run_is_not_optimal() -> None:
    """A run that is to stop at once claims no bound but that of its certificate."""
    rows = [
        {"period": 16, "length": 5, "busy": {"a-C0": [(0, 2), (3, 5)], "a-S0": [(1, 4)]}}
        for _ in range(12)
    ]
    run = run_for()
    run.stop()
    answer = exact.windows(tasks(rows), run)
    assert answer.solver_bound is None
    assert answer.stopped_by == "interrupt"


def test_arrival_order_admits_the_early_and_refuses_the_valuable() -> None:
    """Free choice leaves out the first task, which keeps out the second."""
    instance = one_qubit((5, 8), (1, 2), mandatory=False)
    arrived = judged(instance, arrival_order.solve(instance, run_for()))
    chosen = judged(instance, exact.windows(instance, run_for()))
    assert arrived is not None
    assert chosen is not None
    assert (arrived.metrics["demands"], chosen.metrics["demands"]) == (["task0"], ["task1"])


def test_a_stopped_solver_reports_only_its_bound(monkeypatch: pytest.MonkeyPatch) -> None:
    stopped = Outcome(
        status=Status.UNKNOWN, backend="cpsat", version="0", stopped_by="time", bound=25.0
    )
    monkeypatch.setattr(cpsat, "solve_cpsat", lambda *parts, **more: stopped)
    instance = one_qubit((5, 16), (2, 8), (5, 12), mandatory=False)
    monkeypatch.setattr(exact, "supports_sequence_bound", lambda view: False)
    monkeypatch.setattr(exact, "_initial_schedule", lambda *_, **__: {})  # This leaves a gap.
    answer = exact.windows(instance, run_for())
    assert answer.solver_bound == 25.0
    said = "CP-SAT reports that no schedule of uninterrupted tasks exceeds 25."
    assert answer.notes == (said,)


@pytest.mark.slow
def test_a_local_search_that_solves_the_whole_model_ends_with_a_proof() -> None:
    """Many demands start with `lns`, whose own bound leaves a gap of 6 % here."""
    workload = {"kind": "random", "load": "60 Hz", "min_fidelity": 0.55, "seed": 1}
    head = {"problem": "entanglement_scheduling", "schema_version": 1, "name": "h"}
    data = head | {"topology": {"kind": "h"}, "protocols": {"schemes": ["published"]}}
    result = pl.solve(data | {"workload": workload})
    assert (result.method, result.status, result.bound_verified) == ("lns", "optimal", True)
