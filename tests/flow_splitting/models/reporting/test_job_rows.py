"""The question lists the collectives of concurrent jobs."""

import pytest

import planner as pl
from planner.models.flow_splitting.reporting.question import question_rows


@pytest.mark.parametrize("jobs", [3, 5])
def test_collectives_that_are_not_described_are_counted(jobs):
    topology = {"kind": "leaf_spine", "leaves": 10, "spines": 2, "hosts_per_leaf": 1}
    topology |= {"link_rate": "400G", "nic_rate": "400G"}
    collectives = [
        {"operation": "all_reduce", "size": f"{job + 1} GB", "ranks": 2, "offset": 2 * job}
        for job in range(jobs)
    ]
    listed = [{"name": f"job{at}", "collective": each} for at, each in enumerate(collectives)]
    data = {"problem": "flow_splitting", "topology": topology, "workload": {"jobs": listed}}

    traffic = dict(question_rows(pl.load(data)))["traffic"]
    assert traffic.count(" GB") == 3
    assert traffic.endswith("; and 2 other collectives") == (jobs == 5)
