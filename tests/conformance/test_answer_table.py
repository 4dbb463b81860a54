"""The table of an answer agrees with `Result.performance`, and no plan beats its best possible."""

import random
import re
from functools import partial

import pytest
import rival_questions
import seeded_questions as questions
import wide_questions

import planner as pl
from planner.api.answer import answer_of
from planner.results.comparison import BEST, PLAN, SEPARATE_BOUND
from planner.results.comparison_values import comparison_of, practices_of
from planner.results.performance import headline_parts
from planner.solvers import isolation
from planner.solvers.entanglement_scheduling.search.timetable import patience

TOLERANCE = 1e-4
"""The largest gap of an optimal plan."""
PREFIXES = {"n": 1e-9, "u": 1e-6, "m": 1e-3, "": 1, "k": 1e3, "M": 1e6, "G": 1e9, "T": 1e12}


def larger(ask):
    return lambda rng: ask(rng).data


QUESTIONS = {
    "fabric": wide_questions.fabric,
    "wan": wide_questions.wan,
    "damaged fabric": larger(rival_questions.flows),
    "training": questions.training,
    "sharding": wide_questions.sharding,
    "experts": questions.experts,
    "held-out experts": larger(rival_questions.experts),
    "gossip": wide_questions.gossip,
    "timetable": partial(questions.quantum, mode="timetable"),
    "reservations": partial(questions.quantum, mode="reservations"),
}
WEAKER_METHODS = {
    "flow_splitting": ["greedy_paths"],
    "heterogeneous_training": ["uniform"],
    "hierarchical_sharding": ["zero3", "zero2"],
    "expert_placement": ["eplb"],
    "gossip_rates": ["uniform", "metropolis"],
    "entanglement_scheduling": ["plain_reservations"],
}


@pytest.fixture(autouse=True)
def without_clocks(monkeypatch):
    monkeypatch.setattr(isolation, "run_isolated", isolation.run_within)
    monkeypatch.setattr(patience, "PATIENCE", 0)


def read(cell):
    """Return the value of a cell in base units, and half a unit of its last digit."""
    digits, unit = re.fullmatch(r"([\d.,]+(?:e[-+]\d+)?) ?(.*)", cell).groups()
    factor = {"%": 0.01, "min": 60, "h": 3600}.get(unit, 1)
    if scaled := re.fullmatch(r"([numkMGT]?)(s|B|B/s|Hz)", unit):
        factor = PREFIXES[scaled[1]]
    value = float(digits.replace(",", "")) * factor
    decimals = len(digits.partition("e")[0].partition(".")[2])
    return value, max(0.5 * 10**-decimals * factor if decimals else 0, 0.005 * value)


def assert_cell(cell, expected):
    value, rounding = read(cell)
    assert value == pytest.approx(expected, abs=rounding * 1.001)


def excess(figure, value, bound):
    """Return the share by which a value is better than a bound."""
    difference = value - bound if figure.sense == "max" else bound - value
    return difference / (abs(bound) or 1)


def check_table(result):
    performance, comparison = result.performance, comparison_of(result)
    table = answer_of(result, is_new=True).comparison
    rows = {label: cells for label, *cells, _ in table.rows}
    stored = {each.name: each.value for each in (performance.figure, *performance.others)}
    assert comparison.figures[0] == performance.figure
    assert len(comparison.figures) <= 2

    for cell, figure in zip(rows.pop(PLAN), comparison.figures, strict=True):
        assert_cell(cell, stored[figure.name])

    if comparison.bounds is None:
        assert re.search("No plan can|No bound is known|too weak", table.note)
    else:
        first = performance.figure
        low, high = sorted((first.value, comparison.bounds[0]))
        is_separate = comparison.has_separate_bounds or 0 < 2 * low <= high
        cells = rows.pop(SEPARATE_BOUND[first.sense] if is_separate else BEST)
        for cell, figure, bound in zip(cells, comparison.figures, comparison.bounds, strict=True):
            if bound is not None:
                assert excess(figure, figure.value, bound) <= 1e-6
                assert_cell(cell, figure.value if result.is_optimal else bound)
            if bound is not None and result.is_optimal:
                assert figure.value == pytest.approx(bound, rel=TOLERANCE)

    if comparison.simulated_plan is not None:
        replayed = headline_parts(result).replayed or performance.baseline.planned
        assert_cell(rows.pop(f"{PLAN}, replayed")[0], replayed)
    if alternative := headline_parts(result).alternative:
        assert_cell(rows.pop(alternative.name)[0], alternative.figure)

    practices = practices_of(performance)[:2]
    assert len(rows) == len(practices)
    for (label, cells), practice in zip(rows.items(), practices, strict=True):
        assert label in practice.description
        assert_cell(cells[0], practice.value)
        for cell, figure in zip(cells[1:], comparison.figures[1:], strict=True):
            if cell or figure.name in practice.others:
                assert_cell(cell, practice.others[figure.name])


def feasible_results(data):
    """Yield the default answer, and those of methods that leave a gap."""
    instance = pl.load(data)
    methods = {each.name: each for each in pl.methods(instance.problem)}
    weaker = [x for x in WEAKER_METHODS[instance.problem] if methods[x].refuses(instance) is None]
    for method in ("auto", *weaker):
        result = pl.solve(instance, method)
        if result.performance is not None:
            yield result


@questions.seeded(
    QUESTIONS,
    quick=["fabric", "wan", "sharding", "experts", "gossip"],
    regressions=[("damaged fabric", 27)],
    further=[("damaged fabric", seed) for seed in (11, 12, 38)],
)
def test_the_answer_table_matches_the_performance_and_no_plan_beats_its_best_possible(name, seed):
    rng = random.Random(seed)
    results = []
    while not results:  # Some questions have no plan.
        results = list(feasible_results(QUESTIONS[name](rng)))

    for result in results:
        check_table(result)
        assert len(result.headline.split()) <= 30
        assert ". " not in result.headline

        # The figures of the other plans come from their own evaluation, not from a conversion.
        best, figure = comparison_of(result).bounds, result.performance.figure
        if best is not None and result.bound_scope is None:
            for other in (x.performance.figure for x in results):
                assert other.name != figure.name or excess(figure, other.value, best[0]) <= 1e-6
