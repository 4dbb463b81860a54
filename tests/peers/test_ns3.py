"""Flow plans and tuned ECMP take about their predicted times in ns-3's packet simulation."""

import shutil
import statistics

import pytest

import planner as pl
from planner.solvers.flow_splitting.baselines.queue_pairs import tune_queue_pairs

from .ns3_replay import Connection, Simulator, compile_driver, leaf_spine_instance, slow_link

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not shutil.which("ns3++"), reason="needs Debian's libns3-dev"),
]

RING = {"routes": "per_flow", "collective": {"operation": "all_reduce", "size": "1 GB"}}
TOLERANCE = 0.15
"""The model has no handshake, propagation delay or congestion control."""


@pytest.fixture(scope="module")
def simulator(tmp_path_factory):
    return Simulator(compile_driver(tmp_path_factory.mktemp("ns3")))


@pytest.mark.parametrize(("round_robin", "first_end"), [(False, 0.00257), (True, 0.004)])
def test_a_nic_sends_two_bursts_in_order_or_in_turn(simulator, round_robin, first_end):
    """Each connection would take 2 ms alone.

    The handshake's unscaled window admits seven packets. In a FIFO queue, only these 0.57 ms of the
    second connection come before the rest of the first.
    """
    rates = {("a", "leaf"): 1e8, ("b", "leaf"): 1e10}
    connections = [Connection(2e5, ("a", "leaf", "b"))] * 2
    times = Simulator(simulator.program, round_robin=round_robin).end_times(rates, connections)
    assert sorted(times) == pytest.approx([first_end, 0.004], rel=0.1)


@pytest.mark.parametrize(
    ("spines", "milliseconds"), [(["fast"], 2), (["slow"], 8), (["slow", "slow"], 16)]
)
def test_the_driver_sends_on_the_given_paths_at_the_given_rates(simulator, spines, milliseconds):
    links = ("a", "left"), ("b", "right"), ("left", "fast"), ("right", "fast"), ("left", "slow")
    rates = dict.fromkeys(links, 4e9) | {("right", "slow"): 1e9}
    connections = [Connection(8e6, ("a", "left", spine, "right", "b")) for spine in spines]
    times = simulator.end_times(rates, connections)
    assert max(times) == pytest.approx(milliseconds / 1000, rel=0.02)


@pytest.mark.parametrize(
    "fabric",
    [{}, {"failed_links": [["leaf0", "spine0"]]}, slow_link("200 Gbit/s")],
    ids=["intact", "failed link", "slow link"],
)
def test_a_plan_takes_its_predicted_time(simulator, fabric):
    instance = pl.load(leaf_spine_instance(RING, nics=4, leaves=2, spines=4, **fabric))
    result = pl.solve(instance)
    simulated = simulator.plan_time(instance, result.plan)
    assert result.value <= simulated <= (1 + TOLERANCE) * result.value


def test_tuned_ecmp_takes_its_predicted_time_and_loses_to_the_plan(simulator):
    instance = pl.load(leaf_spine_instance(RING, leaves=2, spines=8))
    tuning = tune_queue_pairs(instance)
    times = [simulator.ecmp_time(instance, tuning, seed) for seed in range(3)]
    assert statistics.mean(times) == pytest.approx(tuning.time, rel=TOLERANCE)
    assert simulator.plan_time(instance, pl.solve(instance).plan) < min(times)
