"""Unchanged htsim sends an exported connection matrix in about the time of the steps on NICs.

It sprays packets over a fabric that is not oversubscribed, so its routing matches an optimal plan.
"""

import os
import re
import subprocess

import pytest

import planner as pl

from .ns3_replay import leaf_spine_instance

pytestmark = pytest.mark.skipif("HTSIM" not in os.environ, reason="needs HTSIM")

# Four leaves with eight NICs each, and eight spines.
TOPOLOGY = """\
Nodes 32
Tiers 2
Podsize 32

Tier 0
Downlink_speed_Gbps 400
Radix_Down 8
Radix_Up 8
Downlink_Latency_ns 1000
Switch_Latency_ns 0

Tier 1
Downlink_speed_Gbps 400
Radix_Down 4
Downlink_Latency_ns 1000
Switch_Latency_ns 0
"""
SETTINGS = "-nodes 32 -linkspeed 400000 -strat ecmp_host -paths 128 -cwnd 100 -q 100 -end 50000"
TOLERANCE = 0.1
"""The model assumes 90 % of the line rate, in place of headers, propagation delay and queueing."""


def end_times(matrix):
    """Return the second at which each connection of the file ends."""
    (matrix.parent / "fabric.topo").write_text(TOPOLOGY)
    command = [os.environ["HTSIM"], "-tm", matrix, "-topo", "fabric.topo", *SETTINGS.split()]
    output = subprocess.check_output(command, cwd=matrix.parent, text=True)
    ends = dict(re.findall(r"flow_id (\d+) finished at (\S+)", output))
    return [float(microseconds) * 1e-6 for microseconds in ends.values()]


@pytest.mark.parametrize(
    ("collective", "nvlink_steps", "connections"),
    [
        # The exchanges at the distances 1, 2 and 4 stay within a server.
        ({"operation": "reduce_scatter", "algorithm": "halving_doubling"}, 3, 2 * 32),
        ({"operation": "all_to_all"}, 0, 32 * 24),
    ],
    ids=["halving doubling", "all-to-all"],
)
def test_the_matrix_takes_the_time_of_its_steps(collective, nvlink_steps, connections, tmp_path):
    workload = {"routes": "per_flow", "collective": collective | {"size": "256 MB"}}
    result = pl.solve(leaf_spine_instance(workload, leaves=4, spines=8))
    (matrix,) = pl.export(result, "htsim-cm", tmp_path / "flows.cm")

    ends = end_times(matrix)
    assert len(ends) == connections
    predicted = sum(result.metrics["step_times"][nvlink_steps:])
    assert max(ends) == pytest.approx(predicted, rel=TOLERANCE)
