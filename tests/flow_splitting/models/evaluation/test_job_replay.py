"""Groups of jobs, pooled phases, and the objective of plans that break restrictions."""

import numpy as np
import pytest

import planner as pl
from planner.models.flow_splitting.evaluate import evaluate
from planner.models.flow_splitting.evaluation import job_objective, job_replay
from planner.models.flow_splitting.evaluation.job_groups import job_groups
from planner.models.flow_splitting.evaluation.simulation import pooling
from planner.models.flow_splitting.plan import ExplicitPlan
from planner.models.flow_splitting.plans.hashing import all_hashed

FABRIC = {"kind": "leaf_spine", "leaves": 4, "spines": 2, "hosts_per_leaf": 4}
FABRIC |= {"link_rate": "1 GB/s", "nic_rate": "1 GB/s"}
FAT_TREE = {"kind": "fat_tree", "pods": 2, "cores_per_spine": 1, "core_rate": "1 GB/s"}


def job(name, gigabytes, *pairs):
    flows = [{"from": f"host{a}", "to": f"host{b}", "size": f"{gigabytes} GB"} for a, b in pairs]
    return {"name": name, "flows": flows}


def load(*jobs, topology=FABRIC, **workload):
    workload = {"jobs": list(jobs), **workload}
    return pl.load({"problem": "flow_splitting", "topology": topology, "workload": workload})


@pytest.mark.parametrize(
    ("topology", "pairs", "groups"),
    [
        (FABRIC, [(0, 4), (4, 0), (8, 9)], [[0], [1], [2]]),  # Opposite directions share no link.
        (FABRIC, [(0, 4), (12, 8), (1, 9)], [[0, 1, 2]]),  # The last job meets both others.
        (FABRIC, [(0, 1), (8, 12), (0, 2)], [[0, 2], [1]]),  # One NIC.
        (FABRIC, [(0, 8), (4, 12)], [[0], [1]]),
        (FABRIC | FAT_TREE, [(0, 8), (4, 12)], [[0, 1]]),  # One pod.
    ],
)
def test_jobs_form_a_group_if_they_can_share_a_link(topology, pairs, groups):
    jobs = [job(f"job{number}", 1, pair) for number, pair in enumerate(pairs)]
    assert [group.jobs for group in job_groups(load(*jobs, topology=topology))] == groups


def test_the_times_of_interleaved_groups_keep_the_order_of_the_jobs():
    instance = load(job("a", 1, (0, 1)), job("b", 7, (8, 9)), job("c", 3, (0, 2)))
    evaluation = evaluate(instance, ExplicitPlan(step=[], flow=[], spine=[], size=[]))
    assert evaluation.metrics["job_times"] == pytest.approx([2, 7, 4])
    assert evaluation.metrics["job_slowdowns"] == pytest.approx([2, 1, 4 / 3])
    assert evaluation.metrics["job_bounds"] == pytest.approx([1, 7, 3])


def test_a_plan_that_breaks_a_restriction_is_replayed_and_one_that_loses_bytes_is_not():
    instance = load(job("a", 3, (0, 4)), job("b", 1, (1, 5), (2, 6)), splitting="whole")
    columns = {"step": [0] * 4, "flow": [0, 1, 2, 2], "spine": [0, 0, 0, 1]}
    split = evaluate(instance, ExplicitPlan(size=[3e9, 1e9, 0.5e9, 0.5e9], **columns))
    assert [violation.code for violation in split.violations] == ["flow-split"]
    assert split.metrics["job_times"] == pytest.approx([4.5, 2.5])

    short = evaluate(instance, ExplicitPlan(size=[1e9, 1e9, 0.5e9, 0.5e9], **columns))
    assert short.objective.value is None


def test_a_pooled_all_to_all_delays_a_job_beside_it_like_its_flows(monkeypatch):
    ranks = [f"host{number}" for number in range(16) if number % 4]
    collective = {"operation": "all_to_all", "size": "6 GB", "ranks": ranks}
    topology = FABRIC
    instance = load(
        {"name": "all", "collective": collective}, job("one", 4, (0, 4)), topology=topology
    )
    plan = all_hashed(instance.view, 0)
    plan = plan.model_copy(update={"spine": np.arange(len(plan.flow)) % 2})
    exact = evaluate(instance, plan).metrics

    monkeypatch.setattr(pooling, "MAX_EQUAL_FLOWS", 100)
    pooled = evaluate(instance, plan).metrics
    assert (exact["fluid_rates"], pooled["fluid_rates"]) == ("exact", "batched")
    assert exact["job_slowdowns"][1] > 1.3
    assert pooled["job_times"] == pytest.approx(exact["job_times"], rel=0.03)


def test_a_hashed_job_is_sampled_until_it_is_precise_although_it_is_not_the_last():
    """Two flows share one of the two spines in half of all hashes, and then take twice as long."""
    jobs = job("long", 100, (0, 1)), job("pair", 1, (0, 4), (2, 5))
    instance = load(*jobs, topology=FABRIC | {"nic_rate": "9 GB/s"}, routes="per_target_or_ecmp")
    replay = job_replay.replay_group(instance, all_hashed(instance.view, 1))
    assert len(replay.times) == job_replay.MAX_SAMPLES
    assert replay.job_times[1] == pytest.approx(1.5, abs=0.15)


def test_jobs_on_a_graph_without_hosts_have_a_completion_time():
    """For 1.5 s, `a` gets only 2/3 GB/s of the first link, and cannot catch up on the second."""
    links = [{"a": "x", "b": "y", "rate": "2 GB/s"}, {"a": "y", "b": "z", "rate": "1 GB/s"}]
    flows = {"a": ("x", "z", "4 GB"), "b": ("x", "y", "1 GB"), "c": ("x", "y", "1 GB")}
    jobs = [
        {"name": name, "flows": [{"from": source, "to": target, "size": size}]}
        for name, (source, target, size) in flows.items()
    ]
    result = pl.solve(load(*jobs, topology={"kind": "graph", "links": links}))
    assert result.objective.name == "completion_time"
    assert (result.value, result.metrics["paced_time"]) == pytest.approx((4.5, 4))
    assert "job a" in str(result)


def test_a_pool_takes_no_more_of_a_nic_than_its_uplinks_let_through(monkeypatch):
    """The all-to-all sends at the 0.1 GB/s of its one uplink, which leaves 0.9 GB/s of the NIC."""
    ranks = [f"host{number}" for number in range(0, 16, 4)]
    collective = {"operation": "all_to_all", "size": "4 GB", "ranks": ranks}
    jobs = {"name": "all", "collective": collective}, job("local", 9, (0, 1))
    instance = load(*jobs, topology=FABRIC | {"spines": 1, "link_rate": "0.1 GB/s"})
    plan = all_hashed(instance.view, 0).model_copy(update={"spine": np.zeros(12, dtype=int)})

    monkeypatch.setattr(pooling, "MAX_EQUAL_FLOWS", 5)
    assert evaluate(instance, plan).metrics["job_times"] == pytest.approx([30, 10])


def test_an_approximate_replay_never_ends_before_the_busiest_link(monkeypatch):
    def optimistic(*arguments, **options):
        replay = job_replay.replay_jobs(*arguments, **options)
        return replay._replace(times=0.99 * replay.times)

    monkeypatch.setattr(job_objective, "replay_jobs", optimistic)
    instance = load(job("a", 1, (0, 1)), job("b", 7, (8, 9)))
    evaluation = evaluate(instance, ExplicitPlan(step=[], flow=[], spine=[], size=[]))
    assert evaluation.objective.value == 7


def test_a_few_equal_samples_do_not_end_the_sampling(monkeypatch):
    """The fifth may be the first with a collision."""
    monkeypatch.setattr(job_replay, "CHEAP_WORK", 0)
    instance = load(job("a", 1, (0, 4)), routes="per_target_or_ecmp")
    replay = job_replay.replay_group(instance, all_hashed(instance.view, 1))
    assert len(set(replay.times.flat)) == 1
    assert len(replay.times) >= 12
