"""Lengths with units, dates and days off, against a walk through the days."""

import csv
from datetime import date, timedelta
from pathlib import Path

import numpy as np
import pytest

import planner as pl
from planner.formats import export_file
from planner.models.rcpsp import evaluate, explain, table
from planner.models.rcpsp.plan import SchedulePlan

EASTER = Path(__file__).parents[2] / "instances/rcpsp/easter.yaml"
PLAN = SchedulePlan(start=[0, 10, 3, 22])


def project(duration=1, crew=(), activity=(), **calendar):
    return pl.load(
        {
            **{"problem": "rcpsp", "schema_version": 1, "name": "dated"},
            "calendar": {"start": "2027-03-06", **calendar} if calendar else None,
            "resources": [{"name": "crew", "capacity": 1, **dict(crew)}],
            "activities": [
                {"name": "a", "duration": duration, "demand": {"crew": 1}, **dict(activity)}
            ],
        }
    )


@pytest.mark.parametrize(
    ("length", "periods", "end"),
    [
        ("2 weeks", 160, "2027-03-19 17:00"),
        ("1.5d", 24, "2027-03-09 13:00"),
        ("90 Minutes", 3, "2027-03-08 10:30"),
        (0, 0, "2027-03-08 09:00"),
    ],
)
def test_a_calendar_alone_leaves_a_project_plain(length, periods, end):
    instance = project(length, period="30 min")
    result = pl.solve(instance, "sgs")
    assert (result.value, result.metrics["end_date"]) == (periods, end)
    assert instance.data()["activities"][0]["duration"] == length


def test_days_off_repeat_for_years():
    off = {"days_off": ["Friday", "2027-03-15 to 2027-03-16"]}
    instance = project(3, off, days=["mon", "tue", "fri", "sat"], holidays="2027-05-03")
    days = [date(2027, 3, 6) + timedelta(each) for each in range(1000)]
    days = [day for day in days if day.weekday() in {0, 1, 4, 5} and day != date(2027, 5, 3)]
    leave = {date(2027, 3, 15), date(2027, 3, 16)}
    works = np.flatnonzero([day.weekday() != 4 and day not in leave for day in days])
    assert instance.calendar.begins(np.arange(len(days))).tolist() == list(map(str, days))
    assert instance.project.end(0, works[:-2]).tolist() == (works[2:] + 1).tolist()


def test_dates_and_pauses_are_shown(tmp_path):
    instance = pl.load(EASTER)
    wiring = [each.values[1] for each in table(instance, PLAN).columns]
    assert wiring == ["wiring", 3, 15, 4, "2027-03-23 13:00", "2027-04-02 12:00", 0, 1]
    chain, pause = explain(instance, PLAN, None)
    assert (chain.where, pause.where) == ("floor, racks, load_test", "electrician")
    result = pl.evaluate(instance, PLAN)
    export_file("gantt-csv", result, instance, tmp_path / "a.csv")
    rows = csv.DictReader((tmp_path / "a.csv").read_text().splitlines())
    ends = [row["end_date"] for row in rows if row["activity"] == "wiring"]
    assert ends == ["2027-03-23 17:00", "2027-03-30 17:00", "2027-04-02 12:00"]
    with pytest.raises(pl.CapabilityError, match="pauses"):
        export_file("psplib", result, instance, tmp_path / "a.sol")


@pytest.mark.parametrize("start", [[0, 10, 4, 22], [0, 10, 3, 18]])
def test_breaks_are_kept(start):
    found = evaluate(pl.load(EASTER), SchedulePlan(start=start))
    assert [each.code for each in found.violations] == ["break-ignored"]


@pytest.mark.parametrize(
    ("fields", "code"),
    [
        ({"duration": "3 d"}, "calendar-missing"),
        ({"crew": {"days_off": "fri"}}, "calendar-missing"),
        ({"duration": "4 h", "period": "1 d"}, "period-too-coarse"),
        ({"duration": "-1 d", "period": "1 d"}, "out-of-range"),
        ({"duration": "2 months"}, "calendar-value"),
        ({"duration": None}, "duration-or-modes"),
        ({"activity": {"modes": [{"duration": 1}]}}, "duration-or-modes"),
        ({"start": "2027-02-30"}, "calendar-value"),
        ({"period": "3 h"}, "calendar-value"),
        ({"hours": "22:00-06:00"}, "calendar-value"),
        ({"days": ["mon-fri"]}, "calendar-value"),
        ({"holidays": "2027-03-09 to 2027-03-08"}, "calendar-value"),
        ({"crew": {"breaks": [{"from": 2, "to": 2}]}}, "break-invalid"),
        ({"crew": {"days_off": "mon"}, "days": ["mon"]}, "break-invalid"),
        ({"crew": {"days_off": "9027-01-04"}, "period": "1 min"}, "out-of-range"),
    ],
)
def test_faults_have_one_message(fields, code):
    with pytest.raises(pl.InputError) as error:
        project(**fields)
    assert [each.code for each in error.value.findings] == [code]


def test_an_activity_of_which_no_mode_fits_between_breaks_is_refused():
    activity = {"pauses": False, "modes": [{"duration": 5}, {"duration": 6}]}
    with pytest.raises(
        pl.InputError, match="`a` no 5 periods in a row for its first mode"
    ) as error:
        project(None, {"days_off": "wed"}, activity, period="1 d")
    assert len(error.value.findings) == 1
