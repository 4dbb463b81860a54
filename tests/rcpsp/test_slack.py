"""The exported slack, by hand and against all later schedules."""

import csv
from itertools import product

import numpy as np
import pytest
from repeats import repeated

import planner as pl
from planner.models.rcpsp.plan import SchedulePlan
from planner.models.rcpsp.table import timeline


def project(durations, demands, capacities, arcs=()):
    activities = [
        {
            "name": f"a{i}",
            "duration": duration,
            "demand": {f"r{k}": units for k, units in enumerate(demands[i]) if units},
            "successors": [f"a{target}" for source, target in arcs if source == i],
        }
        for i, duration in enumerate(durations)
    ]
    resources = [{"name": f"r{k}", "capacity": units} for k, units in enumerate(capacities)]
    return pl.load({"problem": "rcpsp", "resources": resources, "activities": activities})


def slack_of(instance, start):
    bars = timeline(instance, SchedulePlan(start=start))
    by_name = dict(zip(bars.lanes, bars.details["slack"].tolist(), strict=True))
    return [by_name[activity.name] for activity in instance.activities]


@pytest.mark.parametrize(("cranes", "slack"), [(1, [0, 0, 0]), (3, [0, 1, 2])])
def test_lifts_have_slack_only_with_cranes_of_their_own(tmp_path, cranes, slack):
    result = pl.solve(project([4, 3, 2], [[1]] * 3, [cranes]))
    pl.export(result, "gantt-csv", tmp_path / "bars.csv")
    rows = csv.DictReader((tmp_path / "bars.csv").read_text().splitlines())
    assert sorted(int(row["slack"]) for row in rows) == slack


def test_units_come_from_an_indirect_predecessor_first():
    # a3 follows a1 through a2 and takes its unit, so a0 may end with the project.
    instance = project([1, 2, 1, 2], [[1], [1], [0], [1]], [2], [(1, 2), (2, 3)])
    assert slack_of(instance, [0, 0, 2, 3]) == [4, 0, 0, 0]


def test_units_come_from_the_earliest_finisher():
    instance = project([3, 1, 3], [[1]] * 3, [2])
    assert slack_of(instance, [0, 1, 3]) == [3, 1, 0]


def test_a_unit_keeps_its_sequence_of_activities():
    # Either of a0 and a1 could slip beside a2, but not both. a2 takes the unit of a0.
    instance = project([1, 1, 1], [[1]] * 3, [2])
    assert slack_of(instance, [0, 0, 1]) == [0, 1, 0]


@repeated("seed", range(200), quick=10, in_ci=60)
def test_every_slack_can_be_used(seed):
    rng = np.random.default_rng(seed)
    duration = rng.integers(1, 4, 5)
    capacity = rng.integers(1, 4, 2)
    demand = rng.integers(0, capacity + 1, (5, 2))
    arcs = [(i, j) for i in range(5) for j in range(i + 1, 5) if rng.random() < 0.2]
    instance = project(duration.tolist(), demand.tolist(), capacity.tolist(), arcs)

    def feasible(starts):
        """Return the feasible rows of `starts`; activities without a start yet are left out."""
        count = starts.shape[1]
        ends = starts + duration[:count]
        periods = np.arange(ends.max())[:, None, None]
        is_running = (starts <= periods) & (periods < ends)
        is_feasible = (is_running @ demand[:count] <= capacity).all(axis=(0, 2))
        for i, j in arcs:
            if j < count:
                is_feasible &= ends[:, i] <= starts[:, j]
        return starts[is_feasible]

    start = []
    for _ in range(5):
        start = feasible(np.array([[*start, time] for time in range(16)]))[0].tolist()
    makespan = (start + duration).max()
    later = feasible(np.array(list(product(*map(range, start, makespan - duration + 1)))))

    slack = np.array(slack_of(instance, start))
    assert (slack >= 0).all()
    assert (start + slack).tolist() in later.tolist()
    for activity in range(5):
        usable = set(later[:, activity] - start[activity])
        assert usable >= set(range(slack[activity] + 1))
