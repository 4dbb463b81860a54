"""Concurrent jobs: the time of each beside tuned ECMP, and the advice that follows."""

import re

import numpy as np
import pytest
from answer_text import said
from repeats import repeated

import planner as pl
from benchmarks.support.hashing import seeded_planes
from planner.api.answer import answer_of
from planner.formats.applicable import main_export
from planner.models.flow_splitting.evaluate import evaluate
from planner.models.flow_splitting.evaluation import fluid
from planner.models.flow_splitting.evaluation.job_replay import JobTimes
from planner.models.flow_splitting.evaluation.simulation import pooling
from planner.models.flow_splitting.evaluation.simulation.event_loop import FINE
from planner.models.flow_splitting.plans.hashing import all_hashed
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.baselines import ecmp_jobs
from planner.solvers.flow_splitting.baselines.queue_pairs import tune_queue_pairs
from planner.solvers.flow_splitting.search.routes import partial_pinning
from planner.solvers.flow_splitting.search.routes.job_balance import balance_jobs
from planner.solvers.flow_splitting.search.routes.per_target import run_heuristics
from planner.solvers.flow_splitting.search.routes.state import DestinationRoutingSearch

FABRIC = {"kind": "leaf_spine", "leaves": 4, "spines": 4, "hosts_per_leaf": 8}
FABRIC |= {"link_rate": "1 GB/s", "nic_rate": "1 GB/s"}


def job(name, gigabytes, *pairs):
    flows = [{"from": f"host{a}", "to": f"host{b}", "size": f"{gigabytes} GB"} for a, b in pairs]
    return {"name": name, "flows": flows}


def load(*jobs, topology=None, **workload):
    workload = {"routes": "per_target_or_ecmp", "jobs": list(jobs)} | workload
    fabric = FABRIC | (topology or {})
    return pl.load({"problem": "flow_splitting", "topology": fabric, "workload": workload})


LONG = job("long", 100, (16, 24))
# Destination-mod-k puts these on two of the four spines.
SHORT = job("short", 1, (0, 8), (1, 12), (2, 9), (3, 13))


@pytest.mark.parametrize("routes", ["per_target_or_ecmp", "per_target"])
def test_a_short_job_decides_the_routes_the_queue_pairs_and_the_advice(routes):
    instance = load(LONG, SHORT, routes=routes)
    result = pl.solve(instance)
    assert result.metrics["job_times"] == pytest.approx([100, 1])
    tuning = tune_queue_pairs(instance)
    assert tuning.count == 16
    fullest_bin = np.random.default_rng(0).multinomial(64, [0.25] * 4, 10_000).max(axis=1).mean()
    assert tuning.job_times == pytest.approx([100, fullest_bin / 16], rel=0.06)
    assert not result.performance.baseline.is_advised
    gain = re.search(r"the job `short` is (\d+) % faster than with tuned ECMP", result.headline)
    assert int(gain[1]) == pytest.approx(100 * (fullest_bin / 16 - 1), abs=4)
    assert f"{tuning.job_times[1]:.2f} s with" in dict(answer_of(result).metrics)["job short"]


def test_jobs_that_never_collide_keep_one_queue_pair():
    assert tune_queue_pairs(load(LONG, job("short", 1, (0, 8)))).count == 1


def test_ecmp_with_one_queue_pair_is_advised_for_a_latency_bound_job():
    ranks = [f"host{k + 8 * side}" for k in range(4) for side in range(2)]
    ring = {"operation": "all_gather", "size": "80 B", "ranks": ranks}
    instance = load(LONG, {"name": "tiny", "collective": ring})
    result = pl.solve(instance)
    assert tune_queue_pairs(instance).count == 1
    assert result.performance.baseline.is_advised
    row = dict(answer_of(result).metrics)["job tiny"]
    assert row.startswith("70 ns")
    assert row.endswith("start-up adds 23.8 us")  # 7 x 3.4 us


def test_the_answer_names_a_job_that_is_slower_than_with_ecmp():
    five_on_four_links = job("short", 1, *((k, 8 + k) for k in range(5)))
    result = pl.solve(load(LONG, five_on_four_links, routes="per_target"))
    assert re.search(r"the plan slows the job `short` by [23]\d %", result.headline)
    assert result.performance.baseline.is_advised


def test_a_plan_for_several_jobs_keeps_the_most_queue_pairs():
    """A few queue pairs would do to spread the long job over links that are slightly too slow."""
    topology = {"link_rate": "0.8 GB/s"}
    assert pl.solve(load(LONG, topology=topology)).plan.queue_pairs < 16
    assert pl.solve(load(LONG, SHORT, topology=topology)).plan.queue_pairs == 16


def test_ecmp_is_advised_if_the_longest_job_slows_down_although_a_short_one_gains():
    five_on_four_links = job("long", 100, *((16 + k, 24 + k) for k in range(5)))
    result = pl.solve(load(five_on_four_links, SHORT, routes="per_target"))
    assert result.performance.baseline.is_advised


@pytest.mark.parametrize(
    ("workload", "seconds"),
    [({}, 3), ({"routes": "per_flow"}, 3)],
)
def test_each_queue_pair_has_its_own_share(workload, seconds):
    """On a single link, a ring's two connections leave a third to one other flow."""
    ring = {"operation": "all_gather", "size": "100 GB", "ranks": ["host1", "host9"]}
    jobs = {"name": "ring", "collective": ring}, job("short", 1, (0, 8))
    instance = load(*jobs, topology={"spines": 1}, **workload)
    result = pl.solve(instance, "ecmp", options={"queue_pairs": 2})
    assert result.metrics["job_times"][1] == pytest.approx(seconds)


def test_a_pinned_ring_has_the_shares_of_a_hashed_one():
    ring = {"operation": "all_gather", "size": "100 GB", "ranks": ["host1", "host9"]}
    jobs = {"name": "ring", "collective": ring}, job("short", 1, (0, 8))
    instance = load(*jobs, topology={"spines": 1})
    assert pl.solve(instance).metrics["job_times"][1] == pytest.approx(3)


@pytest.mark.parametrize("routes", ["per_target_or_ecmp", "per_flow"])
def test_a_local_flow_gets_half_of_a_nic_beside_a_hashed_one(routes):
    instance = load(job("hashed", 9, (0, 8)), job("local", 1, (0, 1)), routes=routes)
    result = pl.solve(instance, "ecmp", options={"queue_pairs": 4})
    assert result.metrics["job_times"] == pytest.approx([10, 2])


def crowded(seed):
    """Four jobs of different sizes between random hosts, with the routes before the tie-break."""
    rng = np.random.default_rng(seed)
    jobs = [
        job(
            f"job{size}", size, *zip(rng.integers(16, size=6), rng.integers(16, 32, 6), strict=True)
        )
        for size in (1, 2, 5, 10)
    ]
    instance = load(*jobs, topology={"spines": 3, "nic_rate": "2 GB/s"}, routes="per_target")
    search = DestinationRoutingSearch(instance.view, Run())
    search.rounds_left = 10
    return instance, search, run_heuristics(search)


@repeated("seed", range(60), quick=3, in_ci=20)
def test_the_tie_break_is_kept_only_if_the_simulated_jobs_gain(seed, monkeypatch):
    instance, search, before = crowded(seed)
    proposed = balance_jobs(search, before.plan)
    monkeypatch.setattr(partial_pinning, "balance_jobs", lambda *_: proposed)
    kept = partial_pinning.with_balanced_jobs(instance, search, before).plan

    old, new = (evaluate(instance, x).metrics["job_times"] for x in (before.plan, proposed))
    is_fairer = max(new) <= 1.005 * max(old) and np.prod(new) < np.prod(old)
    assert kept is (proposed if is_fairer or 1.005 * max(new) < max(old) else before.plan)


@repeated("seed", range(60), quick=2, in_ci=10)
def test_balanced_routes_are_valid_and_no_slower(seed):
    rng = np.random.default_rng(seed)
    jobs = [
        job(f"job{size}", size, *zip(rng.integers(8, 32, 8), rng.integers(4, size=8), strict=True))
        for size in (1, 3, 10)
    ]
    instance = load(*jobs, topology={"spines": 2, "parallel_links": 2, "nic_rate": "9 GB/s"})
    search = DestinationRoutingSearch(instance.view, Run())
    search.rounds_left = 10
    before = run_heuristics(search)
    after = evaluate(instance, balance_jobs(search, before.plan))
    assert not after.violations
    assert after.metrics["paced_time"] <= before.objective * (1 + 1e-8)


@repeated("seed", [3, 6, 7, 9, 10], quick=0, in_ci=1)
def test_the_error_of_batched_job_times_is_within_the_spread_of_ecmp_samples(seed):
    instance = seeded_planes(seed)
    plan = all_hashed(instance.view, 4)
    owner = instance.view.steps[0].flows.job
    fine = []
    for sample in fluid.simulated_samples(instance, plan):
        (simulation,) = fluid.step_simulations(instance, plan, sample)
        simulation.precision = FINE
        ends = simulation.ends(np.arange(len(simulation.flow)))
        fine.append([ends[owner == each].max() for each in np.unique(owner)])
    error = abs(evaluate(instance, plan).metrics["job_times"] - np.mean(fine, axis=0))
    assert (error <= np.std(fine, axis=0) + 1e-9).all()


@pytest.mark.parametrize("is_job", [False, True])
def test_a_listed_ring_has_the_two_connections_of_any_ring(is_job):
    def hashed(training):
        training = {"training": training | {"nodes": 32}}
        if is_job:
            return load({"name": "a"} | training).view.steps[0].connections
        return load(**training).view.steps[0].connections

    ring = [{"source": k, "target": (k + 1) % 32, "size": "1 GB"} for k in range(32)]
    assert hashed({"flows": {"shards": ring}}) == hashed({"data_size": "1 GB"}) == 2
    assert hashed({"flows": {"context": ring}}) == 1


@pytest.mark.exhaustive
def test_a_fat_tree_answer_offers_routes_that_the_switches_can_load():
    tree = {"kind": "fat_tree", "pods": 2, "cores_per_spine": 1, "core_rate": "0.5 GB/s"}
    result = pl.solve(load(SHORT, topology=tree, routes="per_flow", splitting="whole"))
    assert result.headline.startswith("Pin 4 flows to one path each")
    assert main_export(result).format == "frr-policy"
    network = dict(answer_of(result).question)["network"]
    assert network.endswith("leaves oversubscribed 2:1, core oversubscribed 4:1")


def test_a_slowdown_is_relative_to_the_job_alone():
    """Both jobs send from one NIC: the short one gets half of it until it ends."""
    result = pl.solve(load(job("long", 4, (0, 8)), job("short", 1, (0, 9))))
    assert dict(pl.explain(result).details)["sharing"] == (
        "Compared with its transfer alone on the same paths, `long` takes 25 % longer and "
        "`short` takes 2.0x longer."
    )


def test_the_headline_states_a_loss_beside_the_gain():
    fabric = {"leaves": 3, "spines": 2, "hosts_per_leaf": 4}
    jobs = [job("a", 2, (1, 6)), job("b", 6, (2, 7)), job("c", 1, (3, 5))]
    result = pl.solve(load(*jobs, topology=fabric, routes="per_flow"))

    # The jobs `a` and `c` share one link, so `c` takes twice as long as alone.
    row = dict(answer_of(result).metrics)["job c"]
    planned, hashed = map(float, re.findall(r"([\d.]+) s\b", row))
    assert planned == 2
    loss = re.search(
        r"faster than with tuned ECMP; the plan slows .*`c` by (\d+) %", result.headline
    )
    assert int(loss[1]) == pytest.approx(100 * (planned / hashed - 1), abs=1)


@pytest.mark.exhaustive
def test_an_answer_on_a_graph_gives_a_queue_pair_setting_as_the_fallback_to_pinning():
    ends = [(leaf, spine) for leaf in ("l0", "l1") for spine in ("s0", "s1", "s2", "s3")]
    hosts = [f"h{n}" for n in range(8)]
    ends += [(host, f"l{n % 2}") for n, host in enumerate(hosts)]
    links = [{"a": a, "b": b, "rate": "400G"} for a, b in ends]
    collective = {"operation": "all_reduce", "algorithm": "ring", "size": "1 GB"}
    result = pl.solve(
        {
            "problem": "flow_splitting",
            "topology": {"kind": "graph", "links": links, "hosts": hosts},
            "workload": {"collective": collective},
        }
    )
    assert result.headline.startswith("If you can choose paths, ")
    assert "cannot follow the plan, set `NCCL_IB_QPS_PER_CONNECTION=" in said(result)


def test_a_pooled_phase_keeps_its_fair_shares_if_fewer_queue_pairs_are_drawn(monkeypatch):
    """On the one spine, two flows leave a third of the link to the short job."""
    monkeypatch.setattr(pooling, "MAX_EQUAL_HASHED_FLOWS", 1)
    monkeypatch.setattr(ecmp_jobs, "MAX_POOLED_SUBFLOWS", 4)
    jobs = job("long", 100, (1, 9), (2, 10)), job("short", 1, (0, 8))
    instance = load(*jobs, topology={"spines": 1}, routes="per_flow")
    times = ecmp_jobs.ecmp_job_times(instance, ecmp_jobs.Hashing(16)).times
    assert times[1] == pytest.approx(3, rel=0.02)


def test_the_range_of_the_last_job_holds_nine_tenths_of_all_hashes():
    # The share of a uniform distribution that a range holds is its width.
    widths = []
    for samples in np.random.default_rng(0).random((300, 24)):
        times = JobTimes(samples.mean(keepdims=True), np.ones(1), np.ones(1), samples, True)
        spread = ecmp_jobs.last_job_spread(times)
        widths.append(spread.p95 - spread.p5)
    assert np.mean(widths) == pytest.approx(0.9, abs=0.01)
