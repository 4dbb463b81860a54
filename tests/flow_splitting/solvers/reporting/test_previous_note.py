"""The note on a previous plan has the table's figure, and states the queue pairs that it needs."""

import pytest

import planner as pl
from planner.api.answer import answer_of

RING = {"operation": "all_reduce", "size": "100 MB", "placement": "striped"}
FABRIC = {
    "problem": "flow_splitting",
    "topology": {
        "leaves": 2,
        "spines": 4,
        "hosts_per_leaf": 4,
        "nic_rate": "100G",
        "link_rate": "160G",
    },
    "workload": {"routes": "per_target_or_ecmp", "collective": RING},
}


def wan(**amount):
    topology = {"kind": "graph", "links": [{"a": "a", "b": "b", "rate": "100G"}]}
    return FABRIC | {
        "topology": topology,
        "workload": {"demands": [{"from": "a", "to": "b", **amount}]},
    }


def table_figure(result):
    table = answer_of(result).comparison
    return f"{table.head[-2]} {table.rows[0][-2]}"


@pytest.mark.parametrize(
    "data",
    [wan(rate="62.5G"), wan(size="1 GB"), pytest.param(FABRIC, marks=pytest.mark.exhaustive)],
)
def test_an_unchanged_plan_has_the_figure_of_the_table(data):
    result = pl.solve(data, previous=pl.solve(data))
    assert f"with {table_figure(result)}. It is kept, with no change" in result.provenance.notes[-1]


@pytest.mark.exhaustive
def test_kept_routes_state_the_queue_pairs_that_they_newly_need():
    pinned = pl.solve(FABRIC, overrides=["workload.routes=per_target"])
    failed = pl.load(FABRIC, overrides=["topology.failed_links=[[leaf0,spine0]]"])
    kept = pl.solve(failed, previous=pinned)
    deployed = pl.evaluate(failed, kept.plan.model_copy(update={"queue_pairs": 1}))
    note = kept.provenance.notes[-1]
    assert f"at 1 queue pair, or {table_figure(kept)} at 16." in note
    assert "It is kept, but needs `NCCL_IB_QPS_PER_CONNECTION=16`" in note
    assert f"with {table_figure(deployed)} at 1 queue pair" in note
    assert deployed.value > 1.05 * kept.value

    again = pl.solve(failed, previous=kept)
    assert "at 16 queue pairs. It is kept, with no change" in again.provenance.notes[-1]
