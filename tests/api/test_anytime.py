"""The policy of `auto`, with scripted methods: the best of all stages, their times, Ctrl-C."""

import signal
import time
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from dummy_hooks import patch_solver

import planner as pl
from planner.api import anytime
from planner.api.request import request
from planner.api.running import Finished
from planner.api.solve import solve_loaded
from planner.api.stages import Stage, best_of, sign_of
from planner.models.base.evaluation import CheckedBound, Evaluation, Objective
from planner.results.proof import method_row
from planner.results.recompute import Findings
from planner.solvers.contract import Answer, Budget, Method, Progress

INSTANCES = Path(__file__).parents[2] / "instances"
CHOICES = {8: [0, 1], 11: [1, 2], 13: [0, 2], 17: [2, 4], 4: [1, 3]}
"""Positions by their total; the optimum is 8, and 4 takes the forbidden number."""
PRICES = {2: 1.0, 6: 3.0, 8: 5.0}
"""Prices by the bound that they prove."""


def found(total=None, bound=None, **more):
    """Return an answer with a plan of this total and a certificate of this bound."""
    from planner_dummy.models.certificate import PriceCertificate
    from planner_dummy.models.plan import ExplicitPlan

    plan = total and ExplicitPlan(chosen=np.array(CHOICES[total]))
    proof = bound and PriceCertificate(price=PRICES.get(bound, 3.0), value=bound)
    return Answer(plan=plan, objective=total, certificate=proof, **more)


@pytest.fixture
def auto(data, monkeypatch):
    """Solve with methods `m0`, `m1`, ... whose answers, errors or functions are given in turn."""

    def solve(*script, methods=None, previous=None, proves="bounded", **limits):
        chain = [
            Method(name=f"m{at}", proves=proves, summary="", entry="", follows=lambda _: True)
            for at in range(methods or len(script))
        ]
        patch_solver(monkeypatch, methods=tuple(chain))
        solve.calls = calls = []

        def runner(method, instance, asked, *, previous, elapsed):
            step = script[len(calls)]
            calls.append((method.name, asked, previous))
            if isinstance(step, BaseException):
                raise step
            return Finished(step(asked) if callable(step) else step, 1.0, None)

        given = dict.fromkeys(("budget", "time_limit", "gap", "workers", "options", "progress"))
        asked, picked = request(seed=0, **given | limits), (chain[0], None)
        result = solve_loaded(
            pl.load(data), "auto", asked, previous=previous, picked=picked, runner=runner
        )
        assert pl.verify(result).ok
        return result

    return solve


def test_auto_merges_the_best_plan_certificate_and_solver_bound_of_different_methods(auto):
    result = auto(found(17, 6), found(11, 2), found(13, solver_bound=7.0, solver="word"))
    assert (result.value, result.method, result.solver_bound) == (11, "m1", 7)
    assert result.bound == pytest.approx(6)
    assert result.provenance.timing.solve == 3
    gains = [note.split("found ")[1] for note in result.provenance.notes]
    assert gains == ["a plan 35 % better.", "a better bound."]  # (17 - 11) / 17
    assert [list(warm.chosen) for *_, warm in auto.calls[1:]] == [CHOICES[17], CHOICES[11]]


def test_a_closed_gap_ends_the_search(auto):
    result = auto(found(8, 2), found(13, 8), found(8, 8))
    assert (result.status, result.method, len(auto.calls)) == ("optimal", "m0", 2)
    assert auto(found(11, 6), found(8, 8), gap=0.9).value == 11


def test_a_previous_plan_is_the_warm_start_and_may_close_the_gap(auto):
    assert auto(found(17, 2), found(13, 6), previous=found(11).plan).value == 11
    assert list(auto.calls[1][2].chosen) == CHOICES[11]
    assert auto(found(17, 8), found(8), previous=found(8).plan).is_optimal
    assert len(auto.calls) == 1


def test_without_a_plan_the_better_bound_or_the_infeasibility_is_kept(auto):
    for bounds in ((2, 6), (6, 2)):
        assert auto(*(found(None, each) for each in bounds)).bound == pytest.approx(6)
    none = Answer(infeasible=True, solver="word")
    assert auto(found(None, 2), none, found(8)).is_infeasible
    assert auto(found(11, 2), none).value == 11


def test_auto_continues_after_a_violating_baseline_without_a_warm_start(auto):
    assert auto(found(4), found(13), proves="baseline").value == 13
    assert auto.calls[1][2] is None


def test_a_later_method_that_crashes_leaves_a_note_and_a_wrong_claim_raises(auto):
    result = auto(found(13, 6), pl.BackendError("no licence"), found(11))
    assert result.value == 11
    assert "auto could not continue with `m1`: no licence" in result.provenance.notes
    for wrong in (found(4), found(13, 7), replace(found(11), objective=10)):
        with pytest.raises(pl.AuditError):
            auto(found(13, 6), wrong)
    with pytest.raises(pl.BackendError):
        auto(pl.BackendError("first"), found(8))


def test_ctrl_c_keeps_the_best_plan_and_starts_nothing_more(auto, monkeypatch):
    for second in (KeyboardInterrupt(), found(17, stopped_by="interrupt")):
        result = auto(found(13, 6), second, found(8))
        assert (result.value, result.stopped_by, len(auto.calls)) == (13, "interrupt", 2)
    check_answer = anytime.check_answer

    def pressed(*arguments):
        signal.raise_signal(signal.SIGINT)
        return check_answer(*arguments)

    monkeypatch.setattr(anytime, "check_answer", pressed)
    result = auto(found(13, 6), found(8))
    assert (result.value, result.stopped_by, result.verified) == (13, "interrupt", True)


@pytest.mark.parametrize("bound", [None, 6])
def test_listeners_never_see_a_worse_plan_or_bound(auto, bound):
    def follower(asked):
        for total in (17, 11, 13):
            progress = Progress(elapsed=0, phase="search", objective=total, bound=bound and 2)
            asked.progress(progress, found(total))
        return found(11)

    heard = []
    auto(found(13, bound), follower, progress=lambda *report: heard.append(report))
    assert [each.objective for each, _ in heard] == [13, 13, 11, 11]
    assert [answer.objective for _, answer in heard if answer] == [13, 11]
    assert [each.bound for each, _ in heard] == [bound and pytest.approx(bound)] * 4


def test_auto_reruns_the_first_method_with_a_new_seed_if_time_remains(auto):
    cut = found(17, 2, stopped_by="time")
    result = auto(cut, found(13, 6), found(11, stopped_by="time"), methods=2, time_limit=1000)
    assert [(name, asked.seed) for name, asked, _ in auto.calls] == [
        ("m0", 0),
        ("m1", 0),
        ("m0", 1),
    ]
    limits = [asked.budget.time_limit for _, asked, _ in auto.calls]
    assert limits == pytest.approx([500, 1000, 1000], abs=20)
    assert (result.value, result.stopped_by, result.deterministic) == (11, "time", False)


def test_a_limit_too_short_for_a_second_method_is_not_halved_and_is_the_stop_reason(auto):
    """A study solves such a case again when its limit is raised."""
    result = auto(found(13, 6), found(8, 8), time_limit=0.4)
    assert [asked.budget.time_limit for _, asked, _ in auto.calls] == [0.4]
    assert result.stopped_by == "time"
    assert method_row(result)[1].endswith("stopped by the time limit")


def test_the_default_effort_applies_only_without_a_limit_of_the_user(auto):
    result = auto(found(13, 6, stopped_by="time"), found(11))
    cutoffs = [asked.budget.cutoff for _, asked, _ in auto.calls]
    assert cutoffs == pytest.approx([60, 10], abs=5)
    assert result.stopped_by == "time"
    assert "default effort" in result.provenance.notes[-1]
    assert method_row(result)[1].endswith("the default value of the time limit")
    auto(found(13, 6), found(11), budget=Budget(cutoff=500))
    assert [asked.budget.cutoff for _, asked, _ in auto.calls] == [500, 500]


def stage(value=None, bound=None, *, sense="min", plan=None, proof=None, stopped_by=None):
    """Return a stage of a made-up problem; `plan` and `proof` are the scopes of the two."""
    objective = Objective(name="throughput", value=value, unit="1", sense=sense)
    findings = Findings(
        evaluation=value and Evaluation(objectives=(objective,), metrics={}, scope=plan),
        checked=bound and CheckedBound(bounds={"throughput": bound}, scope=proof),
        stopped_by=stopped_by,
    )
    method = Method(name="m", proves="bounded", summary="", entry="")
    return Stage(method=method, answer=Answer(), findings=findings)


def merged(*stages):
    figures = best_of(stages, sign_of("batch_overlap", stages), 1e-6).assessment(1e-6)
    return [each.value for each in figures.objectives], figures.bound, figures.bound_scope


def test_maximisation_keeps_the_largest_plan_and_the_smallest_bound():
    assert merged(stage(5, 9, sense="max"), stage(7, 12, sense="max")) == ([7], 9, None)
    assert merged(stage(None, 12), stage(None, 9)) == ([], 9, None)


def test_a_bound_for_a_class_of_plans_holds_only_for_a_plan_of_that_class():
    narrow = stage(12, 11, plan="rings", proof="rings")
    assert merged(stage(13, 5), narrow) == ([12], 11, "rings")
    assert merged(stage(13, 5), narrow, stage(10)) == ([10], 5, None)
    assert merged(narrow, stage(13, 11)) == ([12], 11, None)


def test_a_contradiction_between_stages_is_not_hidden():
    assert best_of([stage(12, 11), stage(10, 5)], 1, 1e-6).assessment(1e-6).conflicts


def test_a_plan_whose_certificate_was_not_checked_in_time_gets_the_bound_of_an_earlier_stage():
    best = best_of([stage(12, 5), stage(10, stopped_by="time")], 1, 1e-6)
    assert (best.assessment(1e-6).gap, best.findings.stopped_by) == (1, None)


def test_a_headline_is_computed_once_and_gives_up_on_slow_baselines(monkeypatch):
    from planner.results import gain
    from planner.results.headline import headline

    def endless(instance, baseline):
        while True:
            time.process_time()

    result = pl.solve(INSTANCES / "gradient_compression/three_layers.yaml")
    copy = result.model_copy(deep=True)
    full = result.headline
    monkeypatch.setattr(gain, "run_baseline", endless)
    assert result.headline == full
    assert "no time to compare" in headline(copy, 0.01)
    assert "no time to compare" not in full


@pytest.mark.parametrize(
    "script",
    [
        lambda: [found(17, 2, stopped_by="crash", failures=("It ended with SIGSEGV.",))],
        lambda: [found(17, 2), pl.BackendError("Traceback\nIt ended with SIGSEGV")],
        # A later method that reaches its time limit must not hide the crash.
        lambda: [
            found(17, 2, stopped_by="crash", failures=("It ended with SIGSEGV.",)),
            found(13, 2, stopped_by="time"),
        ],
    ],
)
def test_a_crash_of_any_method_is_a_warning(auto, script):
    result = auto(*script())
    (warning,) = result.warnings
    assert warning.code == "solver-failed"
    assert "It ended with SIGSEGV. " in warning.message
    assert "Traceback" not in warning.message
    assert not pl.verify(result).warnings_differ


def test_auto_warns_if_a_method_runs_out_of_memory_but_not_if_it_refuses_the_instance(auto):
    assert "lack of memory" in auto(found(17, 2, stopped_by="memory")).warnings[0].message
    assert not auto(found(17, 2), pl.CapabilityError("too large")).warnings
