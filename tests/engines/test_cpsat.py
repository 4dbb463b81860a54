"""Constraint programmes to CP-SAT, and minimal conflicting sets."""

import signal
import subprocess
import sys
import threading
from typing import Any

import numpy as np
import pytest
from engine_models import Polled, cap_cover, market_split, small_cover, to_cpsat
from hypothesis import given, settings
from hypothesis import strategies as st
from ortools.sat.python import cp_model

from planner.models.base.errors import BackendError
from planner.solvers.contract import Budget, Run, StopReason
from planner.solvers.engines.cpsat import _ScaledObjective, solve_cpsat
from planner.solvers.engines.outcome import Outcome, Status


def single(limit: float | None = None) -> Run:
    return Run(Budget(workers=1, time_limit=limit))


def thirds(maximise: bool = False) -> Any:
    """Return a model whose optimum, in thirds, is 7 (or 14)."""
    model = cp_model.CpModel()
    x = model.new_int_var(1, 2, "x")
    (model.maximize if maximise else model.minimize)(7 * x)
    return model


def test_objective_and_bound_are_divided_by_the_scale_and_the_bound_stays_valid() -> None:
    low, high = (solve_cpsat(thirds(flag), run=single(), scale=3.0) for flag in (False, True))
    assert (low.status, high.status) == (Status.OPTIMAL, Status.OPTIMAL)
    assert low.objective == 7 / 3
    assert high.objective == 14 / 3
    assert low.bound is not None
    assert high.bound is not None
    assert low.bound <= 7 / 3 <= low.bound * (1 + 1e-15)
    assert high.bound * (1 - 1e-15) <= 14 / 3 <= high.bound


@pytest.mark.exhaustive
@settings(max_examples=200, deadline=None, derandomize=True)
@given(
    st.integers(-(2**40), 2**40),
    st.sampled_from([1.0, 3.0, 7.0, 0.1, 1e6, 4.0]),
    st.booleans(),
)
def test_bounds_are_rounded_outward(native: int, scale: float, maximise: bool) -> None:
    """Below the exact quotient for a minimisation, above for a maximisation, exact if it can be."""
    from fractions import Fraction

    bound = Fraction(_ScaledObjective(thirds(maximise), scale).bound(float(native)))
    exact = Fraction(native) / Fraction(scale)
    assert bound >= exact if maximise else bound <= exact
    assert abs(bound - exact) <= abs(exact) / 2**50
    if scale in {1.0, 4.0}:
        assert bound == exact


def test_a_model_without_an_objective_is_solved_with_no_objective_value_or_bound() -> None:
    model = cp_model.CpModel()
    x = model.new_int_var(0, 5, "x")
    model.add(x >= 5)
    outcome = solve_cpsat(
        model, run=single(), on_solution=lambda *told: pytest.fail("no objective")
    )
    assert (outcome.status, outcome.objective, outcome.bound) == (Status.OPTIMAL, None, None)
    assert outcome.values is not None
    assert outcome.values.tolist() == [5.0]


def test_unknown_has_no_bound_of_zero() -> None:
    """CP-SAT reports objective and bound 0 when it knows neither; 0 would be a wrong bound here."""
    model = to_cpsat(cap_cover(4))
    model.maximize(sum(model.get_int_var_from_proto_index(index) for index in range(81)))
    outcome = solve_cpsat(model, run=single(), options={"max_deterministic_time": 0.0})
    assert (outcome.status, outcome.stopped_by) == (Status.UNKNOWN, "time")
    assert outcome.objective is None
    assert outcome.bound is None or outcome.bound >= 81


@pytest.mark.parametrize("workers", [None, 1])
def test_solutions_and_bounds_stream(workers: int | None) -> None:
    """Each better than the last, one call at a time, bounds below the optimum."""
    found: list[tuple[np.ndarray, float, float | None]] = []
    bounds: list[float] = []
    inside = threading.Lock()

    def alone(*told: Any) -> None:
        assert inside.acquire(blocking=False)
        found.append(told)
        inside.release()

    run = Run(Budget(workers=workers))
    outcome = solve_cpsat(
        to_cpsat(small_cover()), run=run, on_solution=alone, on_bound=bounds.append
    )
    assert (outcome.status, outcome.objective) == (Status.OPTIMAL, 18)
    assert found[-1][1] == 18
    assert all(values.sum() == objective for values, objective, _ in found)
    assert bounds == sorted(bounds)
    assert bounds[-1] <= 18


@pytest.mark.parametrize(("workers", "expected"), [(None, "8 workers"), (1, "1 worker")])
def test_workers_are_explicit(
    workers: int | None, expected: str, caplog: pytest.LogCaptureFixture
) -> None:
    """Eight unless told otherwise, however many cores there are; one gets the full relaxation."""
    with caplog.at_level("DEBUG", logger="planner.engines.cpsat"):
        solve_cpsat(to_cpsat(cap_cover(2)), run=Run(Budget(workers=workers)))
    assert expected in caplog.text
    assert ("linearization_level: 2" in caplog.text) == (workers == 1)


def test_the_same_seed_gives_the_same_solution_with_one_worker() -> None:
    model = to_cpsat(small_cover())
    runs = [Run(Budget(workers=1), seed=seed) for seed in (5, 5)]
    first, second = (solve_cpsat(model, run=run).values for run in runs)
    assert first is not None
    assert (first == second).all()


@pytest.mark.exhaustive
def test_an_interrupt_stops_cp_sat_at_the_start_or_at_a_solution() -> None:
    early = solve_cpsat(to_cpsat(market_split(6, 50)), run=Polled(1, "interrupt"))
    assert early.stopped_by == "interrupt"
    run = single()
    late = solve_cpsat(to_cpsat(cap_cover(4)), run=run, on_solution=lambda *_: run.stop())
    assert (late.status, late.stopped_by) == (Status.FEASIBLE, "interrupt")


def test_cp_sats_own_time_option_is_reported_as_a_stop_by_time() -> None:
    options = {"max_time_in_seconds": 0.05}
    outcome = solve_cpsat(to_cpsat(cap_cover(4)), run=Run(Budget(workers=1)), options=options)
    assert outcome.stopped_by == "time"


def test_an_exception_in_a_solution_callback_reaches_the_caller() -> None:
    def fail(*told: Any) -> None:
        raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        solve_cpsat(to_cpsat(cap_cover(2)), run=single(), on_solution=fail)


def test_a_bad_model_is_an_error() -> None:
    """The error says what CP-SAT finds invalid."""
    model = cp_model.CpModel()
    model.new_int_var(-(2**62), 2**62, "wide")
    with pytest.raises(BackendError, match=r"`MODEL_INVALID`(.|\n)*wide"):
        solve_cpsat(model, run=single())


def test_a_refused_parameter_is_an_error() -> None:
    """Neither an unknown name nor a value of the wrong type is ignored."""
    for options in ({"nonsense": 1}, {"num_workers": "many"}):
        with pytest.raises(BackendError, match=next(iter(options))):
            solve_cpsat(thirds(), run=single(), options=options)


def test_a_fractional_objective_is_refused() -> None:
    """CP-SAT would scale it in its own way, and its bound with it."""
    model = cp_model.CpModel()
    model.minimize(0.5 * model.new_bool_var("x"))
    with pytest.raises(ValueError, match="scale"):
        solve_cpsat(model, run=single())


@pytest.mark.exhaustive
def test_cp_sats_pandas_functions_work_although_pandas_is_imported_lazily() -> None:
    code = (
        "import sys; from planner.solvers.engines.cp_model import load_cp_model\n"
        "sys.modules[load_cp_model.__module__].owns_process = True\n"
        "cp_model = load_cp_model(); assert 'pandas' not in sys.modules\n"
        "import pandas; model = cp_model.CpModel()\n"
        "series = model.new_int_var_series('x', pandas.Index([1, 2]), 0, 5)\n"
        "assert isinstance(series, pandas.Series)"
    )
    subprocess.run([sys.executable, "-c", code], check=True)


def test_giving_up_early_is_no_interrupt() -> None:
    """CP-SAT may end far before its time limit; here a conflict limit does that."""
    options = {"max_number_of_conflicts": 10, "max_time_in_seconds": 100.0}
    outcome = solve_cpsat(to_cpsat(market_split(6, 50)), run=single(), options=options)
    assert outcome.stopped_by == "time"


class Pressed(Run):
    """A run that gets Ctrl-C once CP-SAT has a solution, on a model that it cannot finish."""

    has_solution = False

    def stopping(self) -> StopReason | None:
        if self.has_solution:
            self.has_solution = False
            signal.raise_signal(signal.SIGINT)
        return super().stopping()

    def solve(self) -> Outcome:
        found = threading.Event()

        def on_solution(*_: Any) -> None:
            if not found.is_set():
                found.set()
                self.has_solution = True

        return solve_cpsat(to_cpsat(cap_cover(5)), run=self, on_solution=on_solution)


def test_ctrl_c_stops_the_run_and_keeps_the_solution() -> None:
    run = Pressed(Budget(workers=1))
    outcome = run.solve()
    assert (outcome.status, outcome.stopped_by) == (Status.FEASIBLE, "interrupt")
    assert run.stopping() == "interrupt"
    assert signal.getsignal(signal.SIGINT) is signal.default_int_handler


def test_ctrl_c_on_a_run_that_is_stopped_already_is_raised() -> None:
    run = Pressed(Budget(workers=1))

    def stop_and_raise(*_: Any) -> None:
        run.stop()
        raise KeyboardInterrupt

    before = signal.signal(signal.SIGINT, stop_and_raise)
    try:
        with pytest.raises(KeyboardInterrupt):
            run.solve()
    finally:
        signal.signal(signal.SIGINT, before)
