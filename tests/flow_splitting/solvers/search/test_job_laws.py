"""The objective of concurrent jobs and the gain over ECMP, against an independent replay."""

import csv
from itertools import pairwise

import numpy as np
import pytest
from fair_sharing_oracle import job_ends
from repeats import repeated
from seeded_jobs import HOSTS_PER_LEAF, as_graph

import planner as pl

GB = 1e9
LEAVES, SPINES, NIC_RATE = 4, 2, 2 * GB
FABRIC = {
    "kind": "leaf_spine",
    "leaves": LEAVES,
    "spines": SPINES,
    "hosts_per_leaf": HOSTS_PER_LEAF,
}
FABRIC |= {"link_rate": "1 GB/s", "nic_rate": "2 GB/s"}
NETWORKS = {
    "fabric": (FABRIC, {}),
    "routes": (FABRIC, {"routes": "per_target"}),
    "rails": (FABRIC | {"rails": {"count": 2}}, {}),
    "planes": (FABRIC | {"planes": {"count": 2}}, {}),
    "graph": (as_graph(FABRIC), {"splitting": "whole"}),
}


def training_job(rng, hosts):
    """Return two stages of two hosts, and their phases of (sender, receiver, size, connections)."""
    a, b, c, d = hosts
    data, pipeline = rng.choice([1, 2, 4], 2) * GB
    phases = [
        [(a, b, data, 2), (b, a, data, 2), (c, d, data, 2), (d, c, data, 2)],
        [(a, c, pipeline, 1), (b, d, pipeline, 1)],
        [(c, a, pipeline, 1), (d, b, pipeline, 1)],
    ]
    sizes = {"data_size": f"{data} B", "pipeline_size": f"{pipeline} B"}
    return {"training": {"hosts": [f"host{h}" for h in hosts], "pipeline": 2, **sizes}}, phases


def listed_job(rng, hosts):
    flows = [(a, b, rng.choice([1, 2, 5]) * GB, 1) for a, b in pairwise(hosts)]
    records = [{"from": f"host{a}", "to": f"host{b}", "size": f"{x} B"} for a, b, x, _ in flows]
    return {"flows": records}, [flows]


def seeded(seed, network):
    """Return the data of three jobs on random hosts, and their phases."""
    rng = np.random.default_rng(seed)
    hosts = rng.permutation(LEAVES * HOSTS_PER_LEAF)[:12].reshape(3, 4).tolist()
    # On rails, a training job names servers, whose traffic this file does not model.
    first = listed_job if network == "rails" else training_job
    jobs, phases = zip(
        first(rng, hosts[0]), first(rng, hosts[1]), listed_job(rng, hosts[2]), strict=True
    )

    topology, settings = NETWORKS[network]
    named = [{"name": f"j{number}", **job} for number, job in enumerate(jobs)]
    workload = {"jobs": named, **settings}
    return {"problem": "flow_splitting", "topology": topology, "workload": workload}, phases


def links_of(network, sender, receiver, path):
    """Return the directed links of a subflow, given the switches of its path."""
    if network == "rails":
        if sender // 2 == receiver // 2:  # Both hosts are in one server.
            return ()
        sender = sender // 2 * 2 + receiver % 2  # The flow leaves on the receiver's rail.
    plane = path[0].partition("/")[0] if network == "planes" else ""
    switches = [node for node in path if not node.startswith("host")]
    return (("send", sender, plane), ("receive", receiver, plane), *pairwise(switches))


def rate_of(link):
    if link[0] not in ("send", "receive"):
        return GB
    return NIC_RATE / 2 if link[2] else NIC_RATE


def replayed(result, phases_by_job, network, folder):
    """Return the jobs' ends on the exported paths. A flow that is not listed stays in its leaf."""
    (file,) = pl.export(result, "plan-csv", folder / "plan.csv")
    rows = list(csv.DictReader(file.read_text().splitlines()))

    jobs = []
    for job, phases in enumerate(phases_by_job):
        names = (f"j{job}/{number}" for number in range(100))
        jobs.append([])
        for flows in phases:
            jobs[-1].append([])
            for (sender, receiver, size, connections), name in zip(flows, names, strict=False):
                own = [row for row in rows if row["name"] == name]
                parts = [(row["path"].split(">"), float(row["bytes"])) for row in own]
                weight = connections if network == "routes" else 1
                for path, part in parts or [([], size)]:
                    jobs[-1][-1].append((links_of(network, sender, receiver, path), part, weight))
    return job_ends(jobs, rate_of)


@pytest.mark.parametrize("network", NETWORKS)
@repeated("seed", range(30), quick=0, in_ci=3)
def test_the_objective_is_the_end_of_the_last_job(seed, network, tmp_path):
    data, phases = seeded(seed, network)
    result = pl.solve(data)
    ends = replayed(result, phases, network, tmp_path)

    assert result.method == "jobs"
    assert result.metrics["job_times"] == pytest.approx(ends)
    assert result.value == max(result.metrics["job_times"])
    assert result.bound <= result.metrics["paced_time"] * (1 + 1e-9) <= max(ends) * (1 + 1e-6)
    assert result.is_optimal == (max(ends) <= result.bound * (1 + 1e-6))
    assert (np.array(result.metrics["job_bounds"]) <= np.array(ends) * (1 + 1e-9)).all()


@pytest.mark.exhaustive
@pytest.mark.parametrize("method", ["routing", "lpt", "formulation"])
def test_a_plan_for_the_paced_time_is_judged_by_its_replay(method, tmp_path):
    data, phases = seeded(1, "fabric")
    result = pl.formulate(data).solve() if method == "formulation" else pl.solve(data, method)
    last_end = max(replayed(result, phases, "fabric", tmp_path))
    assert result.value == pytest.approx(last_end)
    assert last_end > 1.05 * result.metrics["paced_time"]
    assert not result.is_optimal


def ecmp_ends(phases_by_job, queue_pairs, rng):
    """Return the jobs' ends under one random hash."""

    def subflows(sender, receiver, size, connections):
        count = connections * queue_pairs
        source, target = sender // HOSTS_PER_LEAF, receiver // HOSTS_PER_LEAF
        if source == target:
            return [(links_of("fabric", sender, receiver, []), size, count)]

        # The queue pairs on one spine have equal speeds, and so act as one subflow.
        by_spine = enumerate(rng.multinomial(count, np.ones(SPINES) / SPINES).tolist())
        paths = [([f"leaf{source}", f"spine{s}", f"leaf{target}"], n) for s, n in by_spine if n]
        return [(links_of("fabric", sender, receiver, p), size * n / count, n) for p, n in paths]

    jobs = [
        [[each for flow in flows for each in subflows(*flow)] for flows in phases]
        for phases in phases_by_job
    ]
    return job_ends(jobs, rate_of)


@repeated("seed", range(20), quick=0, in_ci=2)
def test_the_gain_over_ecmp_is_within_four_points(seed, tmp_path):
    data, phases = seeded(seed, "routes")
    result = pl.solve(data)
    baseline = result.performance.baseline
    queue_pairs = int(baseline.note.split()[0])

    rng = np.random.default_rng(0)
    hashed = np.mean([ecmp_ends(phases, queue_pairs, rng) for _ in range(200)], axis=0).max()
    gain = hashed / max(replayed(result, phases, "routes", tmp_path))
    assert baseline.gain == pytest.approx(gain, abs=0.04)
    assert gain > 0.97 or baseline.is_advised


@repeated("seed", range(20), quick=0, in_ci=2)
def test_a_study_says_misses_only_if_no_known_plan_meets_the_limit(seed):
    """Each limit is the best time that any method gives the job."""
    data, _ = seeded(seed, "fabric")
    known = [pl.solve(data, method).metrics["job_times"] for method in ("auto", "routing", "lpt")]
    for job, time in enumerate(np.min(known, axis=0)):
        choose = {"minimise": "cables", "at_most": {f"job_times.j{job}": f"{time} s"}}
        run = pl.study(data, axes={"topology.spines": [SPINES]}, choose=choose).run(1)
        assert run.decision.verdicts() in (["chosen"], ["undecided"])
