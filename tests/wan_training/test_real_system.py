"""Schedules replayed for far longer than the planner counts, and their warnings."""

import runpy
from collections import defaultdict
from pathlib import Path

import numpy as np
import pytest
from random_instances.wan_training import draw
from repeats import ALL, repeated

import planner as pl

replay = runpy.run_path(str(Path(__file__).with_name("reference.py")))["utilisation"]
SEEDS = [*range(4), *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(4, 100))]


@repeated("seed", SEEDS, quick=1, in_ci=ALL)
def test_a_long_run_reaches_the_stated_utilisation(seed):
    data = draw(np.random.default_rng(seed))
    data |= {"objective": "utilisation", "rules": "table", "limits": {}}
    data["choices"]["schedules"] = [("dp", "diloco", "streaming", "overlap")[seed % 4]]
    instance = pl.load(data)
    result = pl.solve(instance)
    plan = result.plan
    link = instance.link
    # A ring passes one chunk per round: M - 1 rounds to reduce, as many to gather.
    chunk = instance.model.parameters * plan.bits / 8 / link.participants
    transfer = 2 * (link.participants - 1) * chunk / link.bandwidth
    sends = defaultdict(list)
    for fragment, step in enumerate(plan.send_step):
        sends[step].append(np.flatnonzero(plan.fragment == fragment).tolist())
    reached = replay(
        layers=instance.model.layers,
        step_time=instance.model.step_time,
        transfer=transfer,
        period=plan.inner_steps,
        sends=sends,
        delay=plan.overlap_steps,
        steps=200 * plan.inner_steps,
        latency=link.latency,
        number=float,
    )
    assert reached >= result.value * (1 - 1e-9)
    assert transfer <= plan.inner_steps * instance.model.step_time / result.value
    data["link"]["bandwidth"] = f"{2 * link.bandwidth} B/s"
    assert pl.solve(data).value >= result.value * (1 - 1e-9)


@pytest.mark.parametrize(
    ("change", "fields"),
    [
        ({}, []),
        ({"search__rule": "grid"}, []),
        ({"search__rule": "published"}, ["search.rule"]),
        ({"link__bandwidth": "1 Gbit/s"}, ["link.bandwidth"]),
        ({"link__bandwidth": "1 Gbit/s", "objective": "utilisation"}, ["link.bandwidth"]),
        ({"link__latency": "0 s"}, []),
    ],
)
def test_warnings(make, change, fields):
    sound = {
        "objective": "required_bandwidth",
        "target_utilisation": 0.8,
        "choices__schedules": ["dp"],
        "link__bandwidth": "400 Gbit/s",
        "link__latency": "1 ms",
    }
    assert [each.field for each in pl.solve(make(**sound | change)).warnings] == fields


def test_version_2_assumes_a_latency_and_lists_it(make):
    fields = {"choices__schedules": ["dp"], "schema_version": 2}
    assumed = pl.solve(make(**fields))
    stated = pl.solve(make(**fields, link__latency="10 ms"))
    without = pl.solve(make(**fields, link__latency="0 s"))

    assert assumed.value == stated.value < without.value
    assert "`link.latency` is 10 ms" in str(assumed)
    assert "`link.latency` is" not in str(stated)
    assert pl.load(make(**fields, link__latency="0 s").data()).link.latency == 0

    version_1 = pl.solve(make(choices__schedules=["dp"]))
    assert version_1.value == without.value
    assert "default-replaced" in [warning.code for warning in version_1.warnings]
