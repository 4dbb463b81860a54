"""Routes per target on fat-trees, against BGP speakers that read the exports, and brute force."""

import csv
import functools
import itertools
import re
from collections import Counter

import numpy as np
import pytest
from bgp_fabric import ORIGINS, BgpFabric, Link, random_fat_tree, random_flows
from repeats import repeated

import planner as pl
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.plan import LEFT_TO_ECMP
from planner.models.flow_splitting.plans.hashing import forwarding
from planner.solvers.flow_splitting.reporting.link_failure import worst_failure
from planner.solvers.isolation import run_within

CORE_LANES = [1, 2]
TREE = {"kind": "fat_tree", "pods": 2, "leaves": 2, "spines": 2, "hosts_per_leaf": 4}
TREE |= {"cores_per_spine": 2, "link_rate": 4, "core_rate": 1, "nic_rate": 4}
ACROSS = [{"from": f"host{host}", "to": f"host{host + 4}", "size": 6} for host in range(4)]
FAILED_CORE = {"failed_core_links": [{"pod": 0, "spine": "spine0", "core": 0}]}


def question(tree, flows, routes="per_target_or_ecmp", **workload):
    workload |= {"flows": flows, "routes": routes}
    return {
        "problem": "flow_splitting",
        "units": "normalised",
        "topology": tree,
        "workload": workload,
    }


def seeded(seed, core_lanes, count):
    rng = np.random.default_rng(seed)
    tree = random_fat_tree(rng, core_lanes=core_lanes)
    return tree, random_flows(rng, tree, count)


def loaded(tree, result, folder):
    fabric = BgpFabric(tree)
    pl.export(result, "frr-policy", folder / "routes.txt", options=fabric.write_tables(folder))
    fabric.load(folder)
    return fabric


def exported_loads(result, folder):
    pl.export(result, "link-loads", folder / "loads.csv")
    rows = csv.DictReader((folder / "loads.csv").read_text().splitlines())
    return {Link(row["from"], row["to"], int(row["lane"])): float(row["load"]) for row in rows}


@pytest.fixture
def quick(monkeypatch):
    """Leave out CP-SAT, and most samples of the export's estimate of failures."""
    solvers = "planner.solvers.flow_splitting"
    monkeypatch.setattr(f"{solvers}.reporting.link_failure.MAX_WORK", 1_000)
    monkeypatch.setattr(f"{solvers}.search.routes.per_target.MAX_CPSAT_CHOICES", 0)
    monkeypatch.setattr("planner.solvers.isolation.run_isolated", run_within)


@pytest.mark.usefixtures("quick")
@pytest.mark.parametrize("core_lanes", CORE_LANES)
@pytest.mark.parametrize("routes", ["per_target", "per_target_or_ecmp"])
@repeated("seed", range(20), quick=2, in_ci=5)
def test_switches_that_load_the_files_take_the_predicted_time(seed, routes, core_lanes, tmp_path):
    tree, flows = seeded(seed, core_lanes, count=14)
    result = pl.solve(question(tree, flows, routes))
    assert result.verified
    assert not result.violations

    fabric = loaded(tree, result, tmp_path)
    predicted = exported_loads(result, tmp_path)
    for origin in ORIGINS:
        load = fabric.mean_loads(flows, functools.partial(fabric.paths, first_origin=origin))
        assert {link: load[link] for link in predicted} == pytest.approx(predicted)

    time = fabric.mean_time(flows, fabric.paths, result.plan.queue_pairs or 1)
    assert time == pytest.approx(result.value, rel=0.03 if result.plan.queue_pairs else 1e-9)
    assert result.bound <= time * (1 + 1e-9)


@pytest.mark.usefixtures("quick")
@pytest.mark.parametrize("core_lanes", CORE_LANES)
@repeated("seed", range(20), quick=2, in_ci=5)
def test_any_part_of_the_routes_is_predicted_also_after_a_failure(seed, core_lanes, tmp_path):
    """Half of the pins are dropped, and another link fails, so hashed flows meet stale pins."""
    tree, flows = seeded(seed, core_lanes, count=14)
    plan = pl.solve(question(tree, flows, "per_target")).plan
    is_dropped = [(int(flows[flow]["from"][4:]) // 4 + seed) % 2 == 0 for flow in plan.flow]
    spine = np.where(is_dropped, LEFT_TO_ECMP, plan.spine)
    plan = plan.model_copy(update={"spine": spine, "queue_pairs": 4})
    maps = loaded(tree, pl.evaluate(question(tree, flows), plan), tmp_path).maps

    failed = {"pod": tree["pods"] - 1, "spine": "spine1", "core": tree["cores_per_spine"] - 1}
    damaged = tree | {"failed_core_links": [failed]}
    fabric = BgpFabric(damaged)
    fabric.maps = maps
    result = pl.evaluate(question(damaged, flows), plan)
    predicted = exported_loads(result, tmp_path)
    for origin in ORIGINS:
        load = fabric.mean_loads(flows, functools.partial(fabric.paths, first_origin=origin))
        assert {link: load[link] for link in predicted} == pytest.approx(predicted)
    assert fabric.mean_time(flows, fabric.paths, 4) == pytest.approx(result.value, rel=0.03)

    # The simulation of jobs takes the samples as routes, which must be those that were timed.
    (step,) = forwarding(pl.load(question(damaged, flows)).view, plan)
    times = [step.routes.time(step.sample(number)) for number in range(5)]
    assert times == pytest.approx(step.times(5))


def least_time(fabric, flows, *, per_target):
    """Return the time of the best choice of one path per flow."""
    best = np.inf
    for paths in itertools.product(*map(fabric.paths, flows)):
        load, table = Counter(), set()
        for flow, path in zip(flows, paths, strict=True):
            load.update(dict.fromkeys(path, flow["size"]))
            table |= {(flow["to"], link) for link in path}
        if not per_target or len(table) == len({(target, link.tail) for target, link in table}):
            best = min(best, max(size / fabric.rate[link] for link, size in load.items()))
    return max(best, fabric.nic_time(flows))


@pytest.mark.parametrize("core_lanes", CORE_LANES)
@pytest.mark.parametrize("routes", ["per_target", "per_flow"])
@repeated("seed", range(12), quick=1, in_ci=4)
def test_plan_and_bound_meet_brute_force(seed, routes, core_lanes):
    tree, flows = seeded(seed, core_lanes, count=6 - core_lanes)
    tree |= {"spines": 2, "parallel_links": 1, "nic_rate": 100, "failed_links": []}
    tree["failed_core_links"] = [link | {"spine": "spine0"} for link in tree["failed_core_links"]]
    optimum = least_time(BgpFabric(tree), flows, per_target=routes == "per_target")

    result = pl.solve(question(tree, flows, routes, splitting="whole"))
    assert result.bound <= optimum * (1 + 1e-9)
    assert result.value == pytest.approx(optimum)


@pytest.fixture(scope="module")
def partly_pinned():
    """Four flows of 6 share three core links: pinned they take 12, and perfectly split 8."""
    return pl.solve(question(TREE | FAILED_CORE, ACROSS))


def test_the_flow_that_fits_no_core_link_is_hashed(partly_pinned):
    assert list(partly_pinned.plan.spine).count(LEFT_TO_ECMP) == 1
    assert partly_pinned.bound == pytest.approx(8)
    # Half of the hashed flow reaches the spine that has one core link left.
    assert partly_pinned.value == pytest.approx(9, rel=0.02)
    assert partly_pinned.metrics["busiest_link"] == "pod0/spine0 -> spine0/core1"
    assert "Pin 3 of the 4 flows between leaves" in str(partly_pinned)


def test_the_table_of_a_partly_pinned_plan_reads_back(partly_pinned, tmp_path):
    pl.export(partly_pinned, "table", tmp_path / "plan.csv")
    assert "leaf0 > ECMP > leaf1" in (tmp_path / "plan.csv").read_text()
    again = pl.evaluate(question(TREE | FAILED_CORE, ACROSS), tmp_path / "plan.csv")
    assert again.value == partly_pinned.value


@pytest.mark.usefixtures("quick")
def test_a_leaf_resets_the_origin_in_the_planes_in_which_it_does_not_pin(tmp_path):
    """Two leaves send to one NIC, so each takes one of its ports, and pins only in that plane."""
    tree = TREE | {"leaves": 4, "core_rate": 4, "planes": {"count": 2}}
    flows = [{"from": source, "to": "host8", "size": 2} for source in ("host0", "host4")]
    result = pl.solve(question(tree, flows, "per_flow", splitting="whole"))
    assert result.value == pytest.approx(1)

    pl.export(result, "frr-policy", tmp_path / "routes.txt", options={"example": True})
    files = [path.read_text() for path in tmp_path.glob("routes.*leaf[01].load.conf")]
    kinds = [re.findall(r"(?m)^ip prefix-list TOPOPLAN-(VIA|ECMP)", text) for text in files]
    assert sorted(kinds) == [["ECMP"], ["ECMP"], ["VIA"], ["VIA"]]


def test_the_worst_failure_may_be_that_of_a_core_link():
    """A lost core link doubles the load of its neighbour, and the leaves have links to spare."""
    instance = pl.load(question(TREE | {"parallel_links": 2}, ACROSS, "per_target"))
    result = pl.solve(instance)
    assert result.value == pytest.approx(6)

    time, tried = worst_failure(instance.view, result.plan, [1], follows_plan=True)
    assert time == pytest.approx(12)
    assert tried == (len(Routes(instance.view.fabric).rate) - 2) // 2


def test_a_repair_moves_only_the_route_of_the_failed_core_link():
    tree = TREE | {"cores_per_spine": 3}
    before = pl.solve(question(tree, ACROSS, "per_target"))
    failed = {"pod": 0, "spine": f"spine{before.plan.spine[0]}", "core": int(before.plan.core[0])}
    damaged = question(tree | {"failed_core_links": [failed]}, ACROSS, "per_target")

    after = pl.solve(damaged, previous=before)
    assert after.value == pytest.approx(6)
    assert after.metrics["changed_routes"] == 1


@pytest.mark.exhaustive
def test_concurrent_jobs_get_routes_too():
    within_pod = [{"from": "host0", "to": "host4", "size": 6}]
    flows = [{"from": f"host{host}", "to": f"host{host + 8}", "size": 6} for host in range(1, 6)]
    jobs = [{"name": "near", "flows": within_pod}, {"name": "far", "flows": flows}]
    workload = {"jobs": jobs, "routes": "per_target_or_ecmp"}
    result = pl.solve(question(TREE | {"leaves": 4}, []) | {"workload": workload})
    assert result.verified
    assert not result.violations
    assert 5 * 6 / 4 <= result.value < 12
