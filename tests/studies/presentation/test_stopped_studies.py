"""A stopped study states nothing about a case that was interrupted or has not run."""

import random
import re
from dataclasses import replace
from types import SimpleNamespace

import pytest
from repeats import repeated
from study_answers import LATE, answer_of, row_of

from planner.studies.presentation import views
from planner.studies.presentation.headline import headline, notes
from planner.studies.run import StudyRun

ABOUT_ALL = re.compile(
    r"every case|each choice has a case without|cases? tried|the cases have|No case has a"
    r"|(each|no|the worst) failure(?! so far|, \w+, leaves| and replanning)(?=,| takes| worsens)"
)
"""Phrases that cover every case of a study."""
ABOUT_THE_ATTEMPT = {"case", "racks", "loss", "method", "seed", "solved_by", "status", "stopped_by"}
ABOUT_THE_ATTEMPT |= {"verified", "origin", "seconds", "version", "verdict"}
DECISIONS = [
    None,
    {"minimise": "racks"},
    {"minimise": "racks", "at_least": {"figure": 5}},
    {"minimise": "racks", "at_least": {"figure": 50}},
    {"minimise": {"racks": 10}, "near_best": {"figure": 0.5}},
    {"minimise": "gap"},
]


def drawn_row(draw, late_share):
    if draw.random() < 0.2:
        return row_of(None)
    warnings = (LATE,) if draw.random() < late_share else ()
    return row_of(draw.randint(1, 9), warnings=warnings)


def exported(answer):
    run = SimpleNamespace(table=answer.table, decision=answer.decision)
    return StudyRun._exported_sheet(run)


def statements(answer):
    sheets = [answer.sheet(), answer.cases(), views.best(answer.table, "racks", None)]
    values = [[list(column.values) for column in sheet.columns] for sheet in sheets]
    return headline(answer), notes(answer), values, [sheet.for_people().text() for sheet in sheets]


@repeated("seed", range(1000), quick=40, in_ci=300)
def test_nothing_is_stated_about_a_case_that_did_not_finish(seed):
    draw = random.Random(seed)
    axes = {"racks": [2, 3, 4]}
    keys = {}
    if choose := draw.choice(DECISIONS):
        keys["choose"] = choose
    if draw.random() < 0.5:
        axes["loss"] = ["none", "east", "west"]
        if choose:
            keys["choose"] = choose | {"worst_over": ["loss"]}

    count = 3 ** len(axes)
    late_share = draw.choice([0, 0.3, 1])
    rows = [drawn_row(draw, late_share) for _ in range(count)]
    # Several workers leave gaps before the case at which the study stops.
    stop = draw.randrange(count)
    interrupted = {stop, draw.randint(0, stop)}
    rows[stop + 1 :] = [None] * (count - stop - 1)

    def stopped_with(provisional):
        attempt = replace(provisional, stopped_by="interrupt")
        stopped = [attempt if case in interrupted else row for case, row in enumerate(rows)]
        return answer_of(axes, stopped, **keys)

    answer = stopped_with(row_of(100))
    assert statements(answer) == statements(stopped_with(row_of(None)))
    assert headline(answer).startswith("The study is incomplete. ")
    assert not ABOUT_ALL.search(headline(answer).replace("after the worst failure", ""))

    for column in exported(answer).columns:
        for case in (*interrupted, *range(stop, count)):
            if column.name == "verdict":
                assert column.values[case] in ("unfinished", "not run")
            elif column.name not in ABOUT_THE_ATTEMPT:
                assert column.values[case] in (None, ""), column.name


@pytest.mark.parametrize(
    ("rows", "finding"),
    [
        (
            [row_of(1, warnings=(LATE,))] * 2 + [row_of(1), None],
            "Nothing can be chosen yet: every finished case that would keep",
        ),
        (
            [row_of(1), row_of(None), row_of(1), None],
            "yet: each finished choice has a case without",
        ),
        (
            [row_of(1), None, row_of(None), None],
            "yet: each choice has a case that has not finished",
        ),
        ([row_of(1), row_of(1), row_of(1), None], "the fewest racks of the finished cases that"),
        ([row_of(0.5), row_of(0.5), row_of(1), None], "No finished case can keep the score"),
    ],
)
def test_a_decision_covers_only_the_finished_choices(rows, finding):
    choose = {"minimise": "racks", "at_least": {"figure": 1}, "worst_over": ["loss"]}
    answer = answer_of({"racks": [2, 3], "loss": ["none", "east"]}, rows, choose=choose)
    assert finding in headline(answer)
    assert answer.decision.verdicts()[2] in ("unfinished", "no plan")
