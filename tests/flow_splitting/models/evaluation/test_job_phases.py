"""The phases of concurrent jobs: their order in the simulation, their floor and bottleneck."""

import numpy as np
import pytest
from repeats import repeated

import planner as pl
from planner.models.flow_splitting.evaluation.simulation.event_loop import (
    COARSE,
    FluidSimulation,
)
from planner.models.flow_splitting.variants.symmetry import canonical

FABRIC = {"kind": "leaf_spine", "leaves": 3, "spines": 1, "hosts_per_leaf": 4}
FABRIC |= {"link_rate": "100 GB/s", "nic_rate": "50 GB/s"}
TRAINING = {"hosts": "host[0-7]", "pipeline": 2, "data_size": "100 GB", "pipeline_size": "25 GB"}
TINY = {"name": "tiny", "training": {"hosts": "host[8-11]", "data_size": "1 MB"}}


def beside_tiny(traffic, **topology):
    workload = {"jobs": [{"name": "big", **traffic}, TINY]}
    return {"problem": "flow_splitting", "topology": FABRIC | topology, "workload": workload}


def test_a_job_takes_the_sum_of_its_phases():
    """The rings need 100 GB / 50 GB/s, and each direction of the pipeline 100 GB / 100 GB/s."""
    result = pl.solve(beside_tiny({"training": TRAINING}))
    assert result.metrics["job_times"] == pytest.approx([2 + 1 + 1, 2e-5])
    assert (result.status, result.value, result.bound) == ("optimal", 4, pytest.approx(4))
    assert result.metrics["nic_time"] == 2.5
    assert "the phases of the job `big`" in str(result)

    (reason,) = pl.explain(result).reasons
    assert (reason.constraint, reason.where) == ("workload.jobs", "big")
    assert "need at least 2 s for `data`, 1 s for" in reason.message


def test_the_nics_stay_the_bottleneck_if_they_limit_every_phase():
    result = pl.solve(beside_tiny({"training": TRAINING}, link_rate="400 GB/s"))
    assert result.value == pytest.approx(2 + 0.5 + 0.5)
    exchanges = {"operation": "all_reduce", "algorithm": "halving_doubling", "size": "1 GB"}
    result = pl.solve(beside_tiny({"collective": exchanges | {"ranks": 8}}, link_rate="400 GB/s"))
    assert pl.explain(result).reasons[0].constraint == "topology.nic_rate"


def test_the_baselines_of_a_single_job_take_the_sum_of_its_phases():
    fabric = FABRIC | {"spines": 2, "link_rate": "100 GB/s"}

    def ecmp_time(**workload):
        result = pl.solve({"problem": "flow_splitting", "topology": fabric, "workload": workload})
        return result.performance.baseline.value

    as_job = ecmp_time(jobs=[{"name": "only", "training": TRAINING}])
    assert as_job == pytest.approx(ecmp_time(training=TRAINING), rel=0.03)


def test_stripes_keep_their_phase():
    data = beside_tiny({"training": TRAINING}, link_rate="50 GB/s", planes={"count": 2})
    data["workload"]["chooses_ports"] = False
    result = pl.solve(data)
    assert [result.value, result.metrics["job_times"][0]] == pytest.approx([4, 4])


@pytest.mark.parametrize("algorithm", ["ring", "halving_doubling"])
def test_a_job_waits_for_slow_links_within_its_servers(algorithm):
    nics = [{"fabric": "eth", "profile": "RoCE-400", "count": 4}]
    cluster = {
        "pools": [{"name": "g", "nodes": 4, "gpu": "H100", "nics": nics}],
        "fabrics": {
            "eth": {"kind": "leaf_spine", "leaves": 2, "spines": 8, "link_rate": "50 GB/s"}
        },
    }
    ranks = [f"g-{node}/{nic}" for node in range(2) for nic in range(4)]
    collective = {"operation": "all_reduce", "algorithm": algorithm, "size": "9 GB", "ranks": ranks}
    other = {"name": "other", "flows": [{"from": "g-2/0", "to": "g-3/0", "size": "1 MB"}]}

    def solve(**workload):
        data = {"problem": "flow_splitting", "cluster": cluster, "workload": workload}
        return pl.solve(data, overrides={"topology.scale_up_rate": "5 GB/s"})

    alone = solve(collective=collective).value
    together = solve(jobs=[{"name": "job", "collective": collective}, other])
    assert alone > 1  # The NICs would need a tenth of that.
    assert [together.value, together.metrics["job_times"][0]] == pytest.approx([alone, alone])


def test_the_same_flows_in_other_phases_are_another_instance():
    def key(phases):
        training = {"hosts": "host[0-7]", "flows": phases}
        return canonical(pl.load(beside_tiny({"training": training})))[0]

    first, second, third = ({"source": at, "target": at + 4, "size": "1 GB"} for at in range(3))
    assert key({"a": [first, second], "b": [third]}) != key({"a": [first], "b": [second, third]})


def on_one_link(job, phase, size, **precision):
    count = len(size)
    links = np.ones((1, count), dtype=np.int64)
    simulation = FluidSimulation(np.arange(count), size, links, np.array([np.inf, 1]), **precision)
    simulation.job, simulation.phase = job, phase
    return simulation.ends(np.arange(count))


def shared_equally(job, phase, size):
    """Return the flows' ends on one link of rate 1, where each job sends its earliest phase."""
    left, ends, now = dict(enumerate(size)), np.zeros(len(size)), 0.0
    while left:
        running = [
            flow
            for flow in left
            if phase[flow] == min(phase[other] for other in left if job[other] == job[flow])
        ]
        first = min(running, key=left.get)
        sent = left[first]
        now += sent * len(running)
        for flow in running:
            left[flow] -= sent
        ends[first] = now
        del left[first]
    return ends


@repeated("seed", range(30), quick=3, in_ci=30)
def test_phases_share_a_link_like_a_plain_simulation(seed):
    rng = np.random.default_rng(seed)
    phase = rng.integers(9, size=20)
    job, size = phase // 3, rng.uniform(1, 5, 20)
    assert on_one_link(job, phase, size) == pytest.approx(shared_equally(job, phase, size))


def test_a_batch_ends_with_a_phase():
    """Job 0 has two phases of one flow. Those of job 1 end within the batch of its first."""
    size = np.concatenate([[1.0, 0.001], np.linspace(1.05, 1.09, 200)])
    phase = np.concatenate([[0, 1], np.full(200, 2)])
    ends = on_one_link(phase // 2, phase, size, precision=COARSE)
    assert ends[:2] == pytest.approx([201, 201.201])
