"""Schedules and optima against a day-by-day simulation that reads only the input."""

import datetime
import itertools
import random
from collections import Counter

import pytest

import planner as pl

HEAD = {"problem": "rcpsp", "schema_version": 1, "name": "project"}
DAYS = 45


def random_project(rng):
    """Breaks may begin late, and may leave the two resources no common day from then on."""
    every = rng.randint(2, 5)
    resources = []
    for name in ("crew", "crane"):
        first = rng.randint(0, 8)
        rest = {"from": first, "to": first + rng.randint(1, every - 1), "every": every}
        resources.append({"name": name, "capacity": 2, "breaks": [rest]})
    activities = []
    for name in "abc":
        demands = [{"crew": rng.randint(0, 2), "crane": rng.choice([0, 1, 2, 3])}]
        demands.append({rng.choice(["crew", "crane"]): rng.randint(1, 2)})
        modes = [{"duration": rng.randint(1, 3), "demand": demand} for demand in demands]
        activities.append({"name": name, "pauses": rng.random() < 0.4, "modes": modes})
    activities[0]["successors"] = rng.choice([[], ["b"], ["b", "c"]])
    calendar = {"start": "2027-03-03"}
    return {**HEAD, "resources": resources, "activities": activities, "calendar": calendar}


def days_held(data, activity, mode, start):
    """Return the days from start to end, or `None` if the breaks forbid that start."""
    rests = [each["breaks"][0] for each in data["resources"] if mode["demand"].get(each["name"])]
    left = mode["duration"]
    for day in range(start, 2 * DAYS):
        is_off = any(
            day >= rest["from"] and (day - rest["from"]) % rest["every"] < rest["to"] - rest["from"]
            for rest in rests
        )
        if is_off and (day == start or not activity["pauses"]):
            return None
        left -= not is_off
        if not left:
            return range(start, day + 1)
    return None


def options(data, activity, end):
    return [
        (mode, days)
        for mode, start in itertools.product(activity["modes"], range(end))
        if (days := days_held(data, activity, mode, start)) and days.stop <= end
    ]


def is_valid(data, schedule):
    held = Counter()
    for mode, days in schedule:
        for day, (name, units) in itertools.product(days, mode["demand"].items()):
            held[name, day] += units
    span = {name: days for name, (_, days) in zip("abc", schedule, strict=True)}
    successors = data["activities"][0]["successors"]
    return max(held.values()) <= 2 and all(span[s].start >= span["a"].stop for s in successors)


@pytest.mark.parametrize(
    "seed", [*range(4), *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(4, 200))]
)
def test_schedules_can_be_worked_and_none_is_shorter(seed):
    data = random_project(random.Random(seed))
    activities = data["activities"]
    if not all(options(data, each, DAYS) for each in activities):
        with pytest.raises(pl.InputError, match="break-invalid"):
            pl.load(data)
        return
    result = pl.solve(data, workers=1)
    assert result.status in ("optimal", "infeasible")
    assert pl.explain(result).headline
    end = int(result.value or DAYS)
    shorter = itertools.product(*(options(data, each, end - 1) for each in activities))
    assert not any(is_valid(data, schedule) for schedule in shorter)
    if result.is_infeasible:
        return
    schedule = [
        (each["modes"][mode], days_held(data, each, each["modes"][mode], start))
        for each, mode, start in zip(activities, result.plan.mode, result.plan.start, strict=True)
    ]
    assert is_valid(data, schedule)
    assert max(days.stop for _, days in schedule) == end
    dates = (datetime.date(2027, 3, 3) + datetime.timedelta(day) for day in range(3 * DAYS))
    assert result.metrics["end_date"] == [str(day) for day in dates if day.weekday() < 5][end - 1]
    assert pl.solve(data, workers=1, overrides=["resources[1].capacity=3"]).value <= end


@pytest.mark.parametrize(
    ("first_break", "crews", "makespan", "never_fits"),
    [(5, 2, 3, True), (12, 2, 3, False), (12, 1, 6, False), (5, 1, None, False)],
)
def test_a_mode_longer_than_a_working_week(first_break, crews, makespan, never_fits):
    weekends = [{"from": first_break, "to": first_break + 2, "every": 7}]
    modes = [{"duration": 6, "demand": {"crew": 1}}, {"duration": 3, "demand": {"crew": 2}}]
    resources = [{"name": "crew", "capacity": crews, "breaks": weekends}]
    activities = [{"name": "pour", "pauses": False, "modes": modes}]
    result = pl.solve({**HEAD, "resources": resources, "activities": activities})
    assert (result.status, result.value) == ("optimal" if makespan else "infeasible", makespan)
    assert ("Mode `1` of `pour` never fits" in str(result.provenance.notes)) == never_fits
