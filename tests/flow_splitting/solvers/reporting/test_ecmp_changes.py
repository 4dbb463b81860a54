"""The changes that speed up ECMP without routes, and what the answer says of a cut."""

import pytest
from answer_text import said

import planner as pl
from planner.models.flow_splitting.variants.host_order import sorted_by_leaf
from planner.results.proof import proof_line
from planner.solvers.flow_splitting.baselines import queue_pairs

FABRIC = {"kind": "leaf_spine", "leaves": 2, "spines": 2, "hosts_per_leaf": 4}
FABRIC |= {"link_rate": "1 GB/s", "nic_rate": "1 GB/s"}
SCATTERED = [f"host{number}" for number in (0, 4, 1, 5, 2, 6)]
SORTED = tuple(sorted(SCATTERED))
RING = {"operation": "all_gather", "size": "6 GB", "ranks": SCATTERED}


def load(topology=FABRIC, **workload):
    return pl.load({"problem": "flow_splitting", "topology": topology, "workload": workload})


def test_sorting_keeps_the_servers_of_a_collective_a_job_and_a_training_step():
    assert sorted_by_leaf(load(collective=RING)).workload.collective.ranks == SORTED
    (job,) = sorted_by_leaf(load(jobs=[{"name": "a", "collective": RING}])).workload.jobs
    assert job.collective.ranks == SORTED

    training = {"hosts": [*SCATTERED, "host3"], "nodes": 6, "data_size": "1 GB"}
    assert sorted_by_leaf(load(training=training)).workload.training.hosts == SORTED


def test_an_order_that_crosses_no_more_links_is_kept():
    assert sorted_by_leaf(load(collective=RING | {"ranks": SORTED[::-1]})) is None


@pytest.mark.exhaustive
def test_the_answer_times_ecmp_with_sorted_servers():
    """One flow then leaves each leaf, so each of the five steps takes the NIC's 1 s."""
    text = said(pl.solve(load(collective=RING)))
    assert "sorted by leaf, ECMP has a total time of 5.00 s with 1 queue pair" in text
    assert "sorted by leaf" not in said(pl.solve(load(collective=RING | {"ranks": SORTED})))


@pytest.mark.exhaustive
def test_with_several_jobs_a_change_is_replayed_like_the_baselines():
    def job(name, *pairs):
        flows = [{"from": f"host{a}", "to": f"host{b}", "size": "1 GB"} for a, b in pairs]
        return {"name": name, "flows": flows}

    jobs = [job("a", (0, 4), (1, 5)), job("b", (2, 6))]
    link = {"leaf": "leaf0", "spine": "spine1"}
    slow = load(FABRIC | {"link_overrides": [link | {"up_rate": "0.1 GB/s"}]}, jobs=jobs)
    shut = load(FABRIC | {"failed_links": [link]}, jobs=jobs)
    end = max(queue_pairs.tune_queue_pairs(shut).job_times)

    text = said(pl.solve(slow))
    assert f"shut down, ECMP has a transfer time of {queue_pairs.format_time(shut, end)}" in text


def test_a_cut_is_not_offered_link_by_link():
    """Two paths have two slow links each, so no single upgrade gains anything."""
    links = [{"a": a, "b": b, "rate": "1 GB/s"} for a, b in ("uv", "vw", "xy", "yz")]
    links += [{"a": a, "b": b, "rate": "9 GB/s"} for a, b in ("su", "sx", "wt", "zt")]
    graph = {"kind": "graph", "nodes": list("stuvwxyz"), "links": links}
    result = pl.solve(load(graph, demands={"pairs": [{"from": "s", "to": "t", "size": "4 GB"}]}))
    assert "taken together; a gain from upgrading one is not proved" in said(result)
    assert "transfer time 2 s" in proof_line(result)
