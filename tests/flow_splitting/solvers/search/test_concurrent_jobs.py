"""The replayed times of concurrent jobs, against their times alone and against simple routes."""

from collections import Counter

import numpy as np
import pytest
from repeats import repeated
from scipy.stats import gmean
from seeded_jobs import HOSTS_PER_LEAF, as_graph, concurrent_jobs, random_fabric, random_traffic

import planner as pl
from planner.models.flow_splitting.plan import ExplicitPlan
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.methods import METHODS, solve_jobs, solve_with_fewest_changes
from planner.solvers.flow_splitting.search.jobs import group_search
from planner.solvers.flow_splitting.search.jobs.candidates import spread_phases
from planner.solvers.flow_splitting.search.jobs.method import report_initial_plan
from planner.solvers.flow_splitting.search.jobs.replays import Replays

FABRIC = {"kind": "leaf_spine", "leaves": 4, "spines": 4, "hosts_per_leaf": 4}
FABRIC |= {"link_rate": "50 GB/s", "nic_rate": "50 GB/s"}
FAT_TREE = {"kind": "fat_tree", "pods": 2, "cores_per_spine": 2, "core_rate": "50 GB/s"}


def question(topology, **workload):
    return {"problem": "flow_splitting", "topology": topology, "workload": workload}


def hosts(*numbers):
    return [f"host{number}" for number in numbers]


def collective(name, operation, size, ranks, **more):
    fields = {"operation": operation, "size": size, "ranks": ranks, **more}
    return {"name": name, "collective": fields}


@pytest.mark.parametrize("network", ["fabric", "routes", "graph"])
@repeated("seed", range(60), quick=1, in_ci=12)
def test_a_job_beside_an_unrelated_one_takes_its_time_alone(seed, network):
    rng = np.random.default_rng(seed)
    fabric = random_fabric(rng, leaves=5)
    topology = as_graph(fabric) if network == "graph" else fabric
    traffic = random_traffic(rng, rng.permutation(4 * HOSTS_PER_LEAF)[:8])
    settings = {"splitting": str(rng.choice(["free", "whole"]))}
    if network == "routes":
        settings = {"routes": "per_target"}

    # The other job stays on the last leaf, and ends much earlier or much later.
    flow = {"from": "host16", "to": "host17", "size": str(rng.choice(["1 MB", "1 TB"]))}
    jobs = [{"name": "job", **traffic}, {"name": "other", "flows": [flow]}]
    together = pl.solve(question(topology, jobs=jobs, **settings)).metrics["job_times"][0]

    # Alone, the job takes between its paced time and its time under fair sharing.
    alone = pl.solve(question(topology, fluid=True, **traffic, **settings))
    assert alone.bound * (1 - 1e-6) <= together <= 1.03 * alone.metrics["fluid_time"]


def greedy_plan(instance):
    """Return the plan in which each flow, largest first, takes its least loaded spine."""
    flows, topology = instance.view.steps[0].flows, instance.topology
    failed = {(int(link.leaf[4:]), int(link.spine[5:])) for link in topology.failed_links}
    sent, received, spine_of = Counter(), Counter(), {}
    for flow in sorted(range(len(flows)), key=lambda flow: -flows.size[flow]):
        source, target = flows.source[flow], flows.target[flow]
        if source == target:
            continue

        load = {
            spine: max(sent[source, spine], received[target, spine])
            for spine in range(topology.spines)
            if not failed & {(source, spine), (target, spine)}
        }
        spine = spine_of[flow] = min(load, key=load.get)
        sent[source, spine] += flows.size[flow]
        received[target, spine] += flows.size[flow]

    routed = sorted(spine_of)
    columns = {"flow": routed, "spine": [spine_of[flow] for flow in routed]}
    return ExplicitPlan(step=[0] * len(routed), size=flows.size[routed], **columns)


def assert_not_beaten(times, rival):
    end, mean = max(rival) / max(times), gmean(rival) / gmean(times)
    assert not (end < 1.01 and mean < 0.95)
    assert not (end < 0.95 and mean < 1)


@repeated("seed", range(40), quick=0, in_ci=10)
def test_neither_greedy_routes_nor_a_named_method_beat_the_default(seed):
    instance = pl.load(concurrent_jobs(seed))
    result = pl.solve(instance)
    times = result.metrics["job_times"]
    assert_not_beaten(times, pl.evaluate(instance, greedy_plan(instance)).metrics["job_times"])

    for method in METHODS:
        if method.replans or method.refuses(instance) is not None:
            continue
        rival = pl.solve(instance, method.name)
        if not rival.violations:  # Some baselines split flows that must stay whole.
            assert_not_beaten(times, rival.metrics["job_times"])
            # No method optimises the replay exactly, and a lucky sample may end a little sooner.
            assert result.value <= rival.value * 1.01


@repeated("seed", range(40), quick=0, in_ci=6)
def test_greedy_paths_do_not_beat_the_default_on_a_graph(seed):
    data = concurrent_jobs(seed)
    data["topology"] = as_graph(data["topology"])
    times, rival = (pl.solve(data, name).metrics["job_times"] for name in ("auto", "greedy_paths"))
    assert_not_beaten(times, rival)


EARLY = [
    {"name": "big", "flows": [{"from": "host2", "to": "host10", "size": "200 GB"}]},
    collective("a", "all_reduce", "10 GB", hosts(0, 3, 5, 6, 8, 14)),
    collective("b", "all_to_all", "20 GB", hosts(1, 7, 11, 12, 13, 15)),
]


def test_early_jobs_run_at_the_rate_of_their_nics_without_split_flows():
    """Each NIC of `a` sends 2 x 5/6 x 10 GB, and each of `b` 5/6 x 20 GB."""
    result = pl.solve(question(FABRIC, jobs=EARLY))
    assert result.metrics["job_times"] == pytest.approx([4, 1 / 3, 1 / 3])
    assert result.metrics["split_flows"] == 0


@pytest.mark.parametrize(("link_rate", "subflows"), [("49.6 GB/s", 1), ("45 GB/s", 4)])
def test_a_flow_is_split_only_if_its_job_then_ends_noticeably_sooner(link_rate, subflows):
    """Unsplit, the early job takes 0.8 % or 11 % longer than at the rate of its NIC."""
    jobs = [
        {"name": "late", "flows": [{"from": "host0", "to": "host1", "size": "200 GB"}]},
        {"name": "early", "flows": [{"from": "host4", "to": "host8", "size": "1 GB"}]},
    ]
    instance = pl.load(question(FABRIC | {"link_rate": link_rate}, jobs=jobs))._completed()
    replays = Replays(instance, bound=4.0)
    replays.submit(spread_phases(instance.view, by_flow=True))
    replays.submit(ExplicitPlan(step=[0], flow=[1], spine=[0], size=[1e9]))
    assert len(replays.best.plan.flow) == 4
    assert len(replays.chosen.plan.flow) == subflows


def test_pinned_flows_stay_on_their_spine():
    instance = pl.load(question(FABRIC, jobs=EARLY) | {"pin": {"a/*": "spine3"}})
    result = pl.solve(instance)
    is_pinned = instance.view.steps[0].flows.job[result.plan.flow] == 1
    assert set(result.plan.spine[is_pinned]) == {3}
    assert result.metrics["job_times"][2] == pytest.approx(1 / 3, rel=0.3)


@pytest.mark.exhaustive
@pytest.mark.parametrize("is_graph", [False, True])
def test_moves_balance_each_phase(is_graph):
    """Routes that only balance the sum of the phases take up to 110 ms."""
    fabric = FABRIC | {"failed_links": [{"leaf": "leaf1", "spine": "spine0"}]}
    training = {"hosts": hosts(3, 6, 7, 10, 11, 12, 14, 15), "pipeline": 2}
    training |= {"data_size": "1 GB", "pipeline_size": "1 GB"}
    ranks = hosts(0, 1, 2, 4, 5, 8, 9, 13)
    exchanges = collective("j1", "all_reduce", "1 GB", ranks, algorithm="halving_doubling")

    jobs = [{"name": "j0", "training": training}, exchanges]
    topology = as_graph(fabric) if is_graph else fabric
    result = pl.solve(question(topology, jobs=jobs, splitting="whole"))
    assert max(result.metrics["job_times"]) <= 0.065


@pytest.mark.exhaustive
def test_rings_are_not_held_back_by_an_all_to_all():
    """Greedy routes end after 28.8 ms, and routes that ignore fair sharing after 36.1 ms."""

    def ranks(*nodes):
        return [f"g-{node}/{nic}" for node in nodes for nic in range(8)]

    nics = [{"fabric": "eth", "profile": "RoCE-400", "count": 8}]
    fabric = {"kind": "leaf_spine", "leaves": 4, "spines": 12, "link_rate": "400 Gbit/s"}
    pool = {"name": "g", "nodes": 8, "gpu": "H100", "nics": nics}
    jobs = [
        collective("job0", "all_to_all", "0.4 GB", ranks(0, 2, 7)),
        collective("job1", "all_gather", "10 GB", ranks(1, 3, 5)),
        collective("job2", "all_reduce", "2 GB", ranks(4, 6)),
    ]
    cluster = {"pools": [pool], "fabrics": {"eth": fabric}}
    result = pl.solve({"problem": "flow_splitting", "cluster": cluster, "workload": {"jobs": jobs}})
    assert max(result.metrics["job_times"]) <= 0.0289


def test_a_stopped_search_reports_the_replayed_time_of_the_plan_that_it_keeps():
    instance = pl.load(concurrent_jobs(3))._completed()
    run = Run()
    run.stop()
    answer = solve_jobs(instance, run)
    assert answer.stopped_by == "interrupt"
    assert run.trace[-1].objective == pytest.approx(pl.evaluate(instance, answer.plan).value)


def test_the_first_plan_claims_no_time_that_would_beat_a_replayed_one():
    run = Run()
    report_initial_plan(pl.load(question(FABRIC, jobs=EARLY))._completed(), run)
    assert run.has_plan
    assert run.incumbent.objective is None


@pytest.mark.parametrize("routes", ["per_flow", "per_target"])
@repeated("seed", range(20), quick=0, in_ci=3)
def test_a_repair_ends_as_soon_as_a_plan_from_scratch(seed, routes):
    data = concurrent_jobs(seed)
    data["workload"]["routes"] = routes
    data["topology"] |= {"spines": 4, "failed_links": []}
    previous = pl.solve(data)

    data["topology"]["failed_links"] = [{"leaf": "leaf0", "spine": "spine1"}]
    repaired = pl.solve(data, "fewest_changes", previous=previous)
    assert repaired.value == max(repaired.metrics["job_times"])
    assert repaired.value <= pl.solve(data).value * (1 + 1e-6)


def test_a_group_that_no_failure_touches_keeps_its_routes():
    def job(name, *pairs):
        flows = [{"from": f"host{a}", "to": f"host{b}", "size": "50 GB"} for a, b in pairs]
        return {"name": name, "flows": flows}

    jobs = [job("a", (0, 4), (1, 5)), job("b", (8, 12), (9, 13))]
    previous = ExplicitPlan(step=[0] * 4, flow=range(4), spine=[0, 1, 3, 2], size=[50e9] * 4)
    failed = FABRIC | {"failed_links": [{"leaf": "leaf0", "spine": "spine0"}]}
    instance = pl.load(question(failed, jobs=jobs, splitting="whole"))._completed()
    answer = solve_with_fewest_changes(instance, Run(previous=previous))
    assert answer.plan.spine[1:].tolist() == [1, 3, 2]


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    "changes",
    [
        {"workload.splitting": "equal"},
        {"workload.routes": "per_target_or_ecmp", "topology.spines": 3},
        {"workload.routes": "per_target", "topology.planes": {"count": 2}},
        {"topology.planes": {"count": 2, "joined": True}},
        {"topology.parallel_links": 2, "topology.spines": 2},
        {"topology": FABRIC | FAT_TREE},
        {"limits.parts_per_flow": 2, "topology.spines": 3},
    ],
    ids=lambda changes: ",".join(changes),
)
def test_the_search_keeps_the_restrictions_and_beats_routes_for_the_paced_time(changes):
    training = {"hosts": hosts(1, 7, 11, 12, 13, 15), "pipeline": 2}
    training |= {"data_size": "8 GB", "pipeline_size": "4 GB"}
    jobs = [*EARLY[:2], {"name": "b", "training": training}]
    instance = pl.load(question(FABRIC, jobs=jobs), overrides=changes)

    result = pl.solve(instance)
    unreviewed = pl.solve(instance, "routing")
    assert result.verified
    assert not result.violations
    assert result.value <= unreviewed.value * (1 + 1e-8)
    assert_not_beaten(result.metrics["job_times"], unreviewed.metrics["job_times"])


@pytest.mark.exhaustive
@pytest.mark.parametrize(("seed", "is_graph", "last_end"), [(128, False, 1.0), (137, True, 0.4)])
def test_repeated_rounds_of_moves_end_the_last_job_sooner(seed, is_graph, last_end):
    """The best starting plans end after 1.18 s and 0.45 s."""
    data = concurrent_jobs(seed)
    if is_graph:
        data["topology"] = as_graph(data["topology"])
    assert max(pl.solve(data).metrics["job_times"]) <= 1.03 * last_end


def test_the_program_of_jobs_is_a_relaxation_whose_result_is_replayed(tmp_path):
    instance = pl.load(concurrent_jobs(3))
    (path,) = pl.export(instance, "lp", tmp_path / "jobs.lp")
    _, scope, *_ = path.read_text("utf-8").splitlines()
    assert scope.startswith("\\ relaxation")
    assert "paced_time" in scope

    result = pl.formulate(instance).solve()
    assert result.value == max(result.metrics["job_times"])
    assert result.bound <= result.metrics["paced_time"] * (1 + 1e-9)


def test_a_large_group_is_routed_together_only_if_it_is_far_from_its_bound(monkeypatch):
    monkeypatch.setattr(group_search, "MAX_JOINT_FLOWS", 0)
    monkeypatch.setattr(group_search, "MAX_ROUNDS", 1)
    instance = pl.load(concurrent_jobs(9))._completed()
    far = pl.evaluate(instance, solve_jobs(instance, Run()).plan).value

    monkeypatch.setattr(group_search, "LARGE_GAP", 100)
    assert far < 0.9 * pl.evaluate(instance, solve_jobs(instance, Run()).plan).value
