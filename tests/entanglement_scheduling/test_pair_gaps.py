"""The standard deviation of the time between delivered pairs."""

import csv
import math

import numpy as np
import pytest

import planner as pl
from planner.models.entanglement_scheduling.evaluation.pair_gaps import gap_deviation
from planner.models.entanglement_scheduling.plan import Link, Protocol, SchedulePlan

pytestmark = pytest.mark.usefixtures("in_process")


def sampled_deviation(ends, cycle, lanes, success):
    cycles = 100_000
    times = np.add.outer(cycle * np.arange(cycles), ends).ravel()
    pairs = np.random.default_rng(0).binomial(lanes, success, len(times))
    return np.diff(np.repeat(times, pairs)).std()


@pytest.mark.parametrize("lanes", [1, 2, 7])
@pytest.mark.parametrize("seed", range(5))
def test_the_deviation_is_that_of_sampled_pairs(seed, lanes):
    rng = np.random.default_rng(seed)
    repetitions, success = seed + 1, rng.uniform(0.3, 0.95)
    ends = 20 * np.arange(repetitions) + rng.integers(1, 21, repetitions)
    timetable = ends, 20 * repetitions, lanes, success
    assert gap_deviation(*timetable) == pytest.approx(sampled_deviation(*timetable), rel=0.015)


@pytest.mark.parametrize(
    ("ends", "lanes", "success", "deviation"),
    [
        ([7, 27, 47], 1, 0.36, 20 * 0.8 / 0.36),
        ([7, 27, 47], 1, 1, 0),
        ([7, 27, 47], 2, 1, 10),  # Gaps of 0 and 20 alternate.
        ([1, 40, 41], 1, 1, math.sqrt(2 * 19**2 / 3)),  # Gaps of 39, 1 and 20.
    ],
)
def test_deviations_that_follow_by_hand(ends, lanes, success, deviation):
    assert gap_deviation(np.array(ends), 60, lanes, success) == pytest.approx(deviation)


def test_the_metric_the_table_and_the_explanation_show_it(tmp_path):
    """A generation of 5 ms succeeds with 1 - exp(-0.5); the second demand needs two lanes."""
    data = {
        "problem": "entanglement_scheduling",
        "schema_version": 2,
        "topology": {"links": [["a", "b"], ["c", "d"]], "communication_qubits": 2},
        "hardware": {"slot": "1 ms", "capabilities": [{"fidelity": 0.97, "rate": "100 Hz"}]},
        "limits": {"periods": [20, 40, 40]},
        "workload": {
            "demands": [
                {"from": a, "to": b, "min_fidelity": 0.7, "rate": f"{rate} Hz"}
                for a, b, rate in (("a", "b", 19), ("c", "d", 19), ("a", "d", 1))
            ]
        },
    }
    generations = [
        Link(start=0, duration=5, link=link, setting=0, stored=(False, False)) for link in (0, 1)
    ]
    plan = SchedulePlan(
        demand=np.arange(2),
        protocol=np.arange(2),
        start=np.array([0, 20, 0]),
        protocols=tuple(Protocol(operations=(generation,)) for generation in generations),
    )
    result = pl.evaluate(data, plan)
    success = -math.expm1(-0.5)
    one_lane, two_lanes = result.metrics["pair_gap_deviations"]
    assert one_lane == pytest.approx(0.02 * math.sqrt(1 - success) / success)
    assert two_lanes == pytest.approx(sampled_deviation([0.005], 0.04, 2, success), rel=0.015)

    (path,) = pl.export(result, "qos-csv", tmp_path / "demands.csv")
    cells = [row["pair_gap_deviation [s]"] for row in csv.DictReader(path.read_text().splitlines())]
    assert cells == [str(one_lane), str(two_lanes), ""]

    explanation = " ".join(str(pl.explain(result)).split())
    assert (
        f"pairs is {1e3 * two_lanes:.3g} ms, for c-d (19 Hz), whose mean is 50.8 ms" in explanation
    )
