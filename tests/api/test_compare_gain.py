"""`compare` states the gain of `solve`, and limits the methods that nobody asked for."""

import re
from dataclasses import replace
from types import SimpleNamespace

import pytest
from answer_text import said
from repeats import ALL, repeated

import planner as pl
from planner.api import anytime, contenders, running
from planner.api.compare import Row
from planner.api.solve import _ends_attempts
from planner.catalog import get, names
from planner.results import performance
from planner.solvers.contract import Budget, Run
from planner.solvers.headline import Baseline

AMOUNT = re.compile(r"\d[\d.,]*(?: %|x) \w+")


def template(problem):
    return pl.load(get(problem).template())


def first_sentences(compared):
    return said(str(compared).partition("\n\n")[0])


@pytest.fixture
def without_clock(monkeypatch):
    """Let `auto` run to its end, and stop every other default method at once."""
    monkeypatch.setattr(anytime, "CUTOFF", 1e6)
    monkeypatch.setattr(anytime, "FURTHER", 1e6)
    monkeypatch.setattr(contenders, "FURTHER", 1e-9)


@repeated("problem", names(), quick=["batch_overlap", "gradient_compression"], in_ci=ALL)
def test_solve_and_compare_state_one_gain_over_one_baseline(problem, without_clock):
    solved = pl.solve(template(problem))
    compared = pl.compare(template(problem))
    assert compared.gain.performance == solved.performance
    assert compared.gain.headline == solved.headline

    baseline = solved.performance.baseline
    assert compared.gain.baseline == baseline
    stored = pl.Comparison.model_validate_json(compared.model_dump_json())
    for view in (compared, stored):
        headline = first_sentences(view)
        if baseline is None:
            assert " than " not in headline
            continue

        assert baseline.description in headline
        assert len(re.findall(r"  the\s+baseline", str(view))) == 1
        gains = AMOUNT.findall(headline)
        assert baseline.is_tie or gains
        assert set(gains) <= set(AMOUNT.findall(said(solved.headline)))


def test_a_stronger_published_method_is_a_row_but_not_the_baseline():
    text = said(pl.compare(template("gradient_compression"), time_limit=1e6))
    assert text.startswith("`pareto` reaches the best size, 2.18 MB: 26 % less than `rank2` every")
    assert re.search(r"l_greco 2.82 MB \S+ s uniform 2.94 MB \S+ s the baseline best poss", text)


def test_named_methods_have_the_gain_of_solve_only_with_its_baseline():
    instance = template("gradient_compression")
    named = pl.compare(instance, ["l_greco", "uniform", "pareto"])
    assert first_sentences(named).endswith("26 % less than `rank2` everywhere.")
    assert named.gain.method == "pareto"

    without = pl.compare(instance, ["pareto", "l_greco"])
    assert first_sentences(without).endswith("23 % lower than with `l_greco`.")
    assert without.gain is None


def test_a_baseline_that_no_method_reproduces_has_its_own_row():
    compared = pl.compare(template("gradient_compression"), time_limit=1e6)
    baseline = compared.gain.baseline.model_copy(update={"value": 2.5e6, "note": "by hand"})
    gain = compared.gain.model_copy(update={"baseline": baseline})
    text = said(compared.model_copy(update={"gain": gain}))
    assert "optimal `rank2` everywhere 2.5 MB the baseline; by hand l_greco" in text
    assert re.search(r"uniform 2.94 MB \S+ s best possible", text)


ADVISED = Baseline(name="one rank", method="uniform", is_advised=True)


@pytest.mark.parametrize("change", [{"reason": "it cannot run"}, {"baselines": [ADVISED]}, {}])
def test_the_answer_is_quoted_if_it_has_a_reservation_or_another_row_wins(change, monkeypatch):
    draft = performance._draft_headline
    monkeypatch.setattr(performance, "_draft_headline", lambda *x: replace(draft(*x), **change))
    compared = pl.compare(template("gradient_compression"), time_limit=1e6)
    if not change:
        gain = compared.gain.model_copy(update={"method": "l_greco"})
        compared = compared.model_copy(update={"gain": gain})

    quote = f'2.18 MB. With `{compared.gain.method}`, `solve` answers "{compared.gain.headline}"'
    assert first_sentences(compared).endswith(quote)


def test_baselines_that_run_out_of_time_supply_no_gain(monkeypatch):
    limit = performance.cpu_time_limit
    monkeypatch.setattr(performance, "cpu_time_limit", lambda seconds: limit(seconds - 1e6))
    compared = pl.compare(template("gradient_compression"), time_limit=1e6)
    assert first_sentences(compared) == "`pareto` reaches the best size, 2.18 MB."
    assert "gain the time limit left no time to compare with baselines" in said(compared)


def test_a_row_that_was_cut_short_says_so_and_supplies_no_gain():
    def row(method, value, status="feasible", stopped_by="time"):
        objective = {"name": "makespan", "value": value, "unit": "1"}
        fields = {"proves": "baseline", "status": status, "stopped_by": stopped_by}
        return Row(method=method, objective=objective, verified=True, **fields)

    unfinished = Row(method="d", status="unknown", stopped_by="time")
    rows = [row("a", 8, "optimal"), row("b", 9), row("c", 10, stopped_by=None), unfinished]
    text = said(pl.Comparison(problem="rcpsp", name="x", rows=rows))
    assert "20 % lower than with `c`." in text
    assert "b 9 periods stopped at its time limit c 10 periods d" in text
    assert text.count("stopped at its time limit") == 2

    alone = pl.Comparison(problem="rcpsp", name="x", rows=rows[:2])
    assert first_sentences(alone) == "`a` reaches the best makespan, 8 periods."


@pytest.fixture
def budgets(monkeypatch):
    """The method and the budget of each run in this process."""
    runs = []
    run_in_process = running._run_in_process

    def spy(method, instance, run):
        runs.append((method.name, run.budget))
        return run_in_process(method, instance, run)

    monkeypatch.setattr(running, "_run_in_process", spy)
    return runs


def test_default_methods_are_cut_off_but_not_asked_for_more_effort(budgets):
    compared = pl.compare(template("gradient_compression"))
    assert [row.method for row in compared.rows] == ["pareto", "uniform", "l_greco"]
    assert list(compared.results) == [name for name, _ in budgets]

    first, *others = (budget for _, budget in budgets)
    assert (first.time_limit, first.is_default_effort, first.is_hard_cutoff) == (None, True, False)
    assert first.cutoff >= anytime.CUTOFF
    assert others == [Budget(cutoff=anytime.FURTHER, is_safeguard=True, is_hard_cutoff=True)] * 2


@pytest.mark.parametrize(
    ("methods", "budget"),
    [(["pareto", "uniform"], Budget()), (None, Budget(time_limit=1e6)), (None, Budget(cutoff=1e6))],
)
def test_named_methods_and_the_users_limits_are_left_alone(budgets, methods, budget):
    pl.compare(template("gradient_compression"), methods, budget=budget)
    assert {each for _, each in budgets} == {budget}


def test_a_hard_cutoff_stops_a_method_without_a_plan_and_one_that_never_polls():
    soft = Run(Budget(cutoff=10), elapsed=11)
    hard = Run(Budget(cutoff=10, is_hard_cutoff=True), elapsed=11)
    assert (soft.stopping(), hard.stopping()) == (None, "time")

    slow = replace(get("gradient_compression").solver.methods[0], is_quick=lambda instance: False)
    assert [running._needs_worker_to_stop(slow, None, run) for run in (soft, hard)] == [False, True]


def test_a_hard_cutoff_ends_the_attempts_with_weaker_defaults():
    stopped = SimpleNamespace(feasible_evaluation=None, is_defective=False, stopped_by="time")
    stopped.answer = SimpleNamespace(baselines={})
    assert _ends_attempts(stopped, Budget(cutoff=10, is_hard_cutoff=True))
    assert not _ends_attempts(stopped, Budget(cutoff=10))

    # If only `constraints` leave no plan, no default is weakened.
    stopped.answer.baselines["without constraints"] = 1.0
    assert _ends_attempts(stopped, Budget(cutoff=10))


@pytest.mark.exhaustive
def test_a_method_that_is_cut_off_keeps_its_initial_solution(without_clock):
    rows = {row.method: row for row in pl.compare(template("operator_sharding")).rows}
    assert rows["milp"].stopped_by == "time"
    assert rows["milp"].objective is not None
