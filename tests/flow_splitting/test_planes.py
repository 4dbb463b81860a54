"""Flows striped over planes: times by hand, laws on seeded fabrics, names and exports."""

import csv
import re

import numpy as np
import pytest
from repeats import repeated

import planner as pl
from benchmarks.subjects.fabrics.planes_and_jobs import ratios
from planner.models.flow_splitting.evaluation.labels import Labels
from planner.models.flow_splitting.reporting.question import question_rows
from planner.models.flow_splitting.variants import scenarios

FABRIC = {"kind": "leaf_spine", "leaves": 2, "spines": 2, "hosts_per_leaf": 2}
FABRIC |= {"link_rate": "100 GB/s", "nic_rate": "4 GB/s"}
TREE = {"kind": "fat_tree", "pods": 2, "cores_per_spine": 1, "core_rate": "100 GB/s"}
FLOW = {"name": "f", "from": "host0", "to": "host2", "size": "12 GB"}
PER_FLOW = {"routes": "per_flow"}
STRIPED = PER_FLOW | {"chooses_ports": False}


def load(topology=None, workload=None, pin=None, **planes):
    return pl.load(
        {
            "problem": "flow_splitting",
            "topology": FABRIC | {"planes": {"count": 2} | planes} | (topology or {}),
            "workload": {"routes": "per_target_or_ecmp", "flows": [FLOW]} | (workload or {}),
            "pin": pin or {},
        }
    )


def ports(*pairs):
    return [{"host": f"host{host}", "plane": plane} for host, plane in pairs]


def links(*spines, **fields):
    return [{"leaf": "leaf0", "spine": f"spine{spine}", **fields} for spine in spines]


@pytest.mark.parametrize(
    ("topology", "planes", "seconds"),
    [
        ({}, {}, 12 / 4),
        ({}, {"striped": False}, 12 / 2),
        ({}, {"count": 4, "failed_ports": ports((2, 1))}, 12 / 3),
        ({}, {"count": 4, "failed_ports": ports((0, 0), (2, 1))}, 12 / 2),
        ({}, {"count": 4, "failed_ports": ports((0, 0), (2, 1)), "joined": True}, 12 / 3),
        ({}, {"failed_ports": ports((0, 0), (2, 1)), "joined": True}, 12 / 2),
        ({"rails": {"count": 1}}, {"failed_ports": ports((0, 0), (2, 1)), "joined": True}, 12 / 2),
        (
            {"rails": {"count": 1}},
            {"count": 4, "failed_ports": ports((0, 0), (2, 1)), "joined": True},
            12 / 3,
        ),
        ({"failed_links": links(0, 1, plane=1)}, {}, 12 / 2),
        ({"host_rates": {"host2": "1 GB/s"}}, {}, 12 / 1),
    ],
)
def test_a_flow_gets_the_rate_of_its_working_ports(topology, planes, seconds):
    result = pl.solve(load(topology, {"fluid": True}, **planes))
    assert result.value == pytest.approx(seconds)
    assert result.metrics["flow_times"] == pytest.approx([seconds])
    assert result.is_optimal
    assert pl.explain(result)


@pytest.mark.parametrize("lanes", [1, 2])
def test_nics_without_a_common_plane_cannot_talk(lanes):
    result = pl.solve(load({"parallel_links": lanes}, failed_ports=ports((0, 0), (2, 1))))
    assert result.is_infeasible
    assert result.headline.startswith("Infeasible: every path has a link or port down")
    assert "(host0 -> host2)" in result.headline


@pytest.mark.exhaustive
@pytest.mark.parametrize("topology", [{}, TREE], ids=["two tiers", "fat-tree"])
def test_ecmp_over_both_nic_ports_beats_an_unsplit_plan_on_one_port(topology):
    instance = load(topology, PER_FLOW | {"splitting": "whole"})
    result = pl.solve(instance)
    assert result.value == pytest.approx(6)
    assert result.performance.baseline.objective == pytest.approx(3)
    assert result.performance.baseline.is_advised
    hashed = pl.solve(instance, "ecmp")
    assert hashed.value == pytest.approx(3)
    assert pl.evaluate(instance, hashed).objective.value == pytest.approx(3)


def test_choosing_ports_relieves_a_weak_plane_and_spraying_does_not():
    instance = load({"link_rate": "1 GB/s", "failed_links": links(0, plane=1)}, PER_FLOW)
    chosen, sprayed = pl.compare(instance, ["routing", "spraying"]).rows
    assert sprayed.objective.value == pytest.approx(6 / 1)
    assert chosen.objective.value == pytest.approx(12 / 3)
    assert chosen.best_bound == pytest.approx(12 / 3)


def test_a_pin_restricts_a_flow_to_one_nic_port_unless_striping_is_requested():
    pinned = pl.solve(load(pin={"f": "spine1"}))
    assert pinned.value == pytest.approx(6)
    assert pinned.headline.endswith("slower than tuned ECMP without `pin`.")
    assert pinned.performance.baseline.value == pytest.approx(3)
    assert pl.evaluate(load(), pinned).objective.value == pytest.approx(6)
    with pytest.raises(pl.InputError, match="striped: false"):
        pl.evaluate(load(), pinned.to_frame())
    assert "`workload.chooses_ports`" in str(pinned)
    striped = pl.solve(load(pin={"f": "spine1"}), overrides=["workload.chooses_ports=false"])
    assert striped.value == pytest.approx(3)
    assert striped.plan.spine.tolist() == [1, 1]


@pytest.mark.parametrize("routes", ["per_target", "per_target_or_ecmp"])
def test_running_routes_survive_the_failure_of_a_port(routes):
    other = {"name": "g", "from": "host1", "to": "host3", "size": "8 GB"}
    workload = {"routes": routes, "flows": [FLOW, other]}
    running = pl.solve(load(workload=workload), "routing")
    failed = load(workload=workload, failed_ports=ports((0, 0)))
    scored = pl.evaluate(failed, running)
    assert scored.value == pytest.approx(6)
    assert scored.plan.spine.tolist() == running.plan.spine[1:].tolist()
    assert pl.solve(failed, previous=running).plan.spine.tolist() == scored.plan.spine.tolist()
    assert "not feasible" in str(pl.evaluate(failed, running.plan))


def test_the_answer_says_how_ports_are_used():
    assert "NCCL stripes" in dict(question_rows(load()))["ports"]
    assert "4 NICs, 1 failed port" in load(failed_ports=ports((0, 0))).summary()
    assert "a bond hashes" in dict(question_rows(load(striped=False)))["ports"]
    assert "4 NICs with ports of 16 Gbit/s" in dict(question_rows(load()))["network"]
    assert "2 NIC ports" in dict(question_rows(load()))["per leaf"]


def test_parallel_links_need_stripes_and_the_suggested_fix_works():
    bundles = {"parallel_links": 2, "link_rate": "0.5 GB/s"}
    bundles["failed_links"] = links(0, plane=1, links=1)
    with pytest.raises(pl.InputError, match="chooses_ports: false"):
        load(bundles, PER_FLOW)
    assert pl.solve(load(bundles, STRIPED)).value == pytest.approx(6 / 1.5)
    assert pl.solve(load(bundles), "spraying").value == pytest.approx(6 / 1.5)


def test_the_stripes_of_a_gpu_share_its_link_within_the_server():
    rails = {"rails": {"count": 2, "scale_up_rate": "1 GB/s"}}
    jobs = [{"name": "a", "flows": [FLOW | {"to": "host3"}]}]
    result = pl.solve(load(rails, {"flows": [], "jobs": jobs}))
    assert result.metrics["job_times"] == pytest.approx([12])


@pytest.mark.parametrize("joined", [False, True])
@pytest.mark.parametrize("tiers", [{}, TREE], ids=["two tiers", "fat-tree"])
def test_striping_changes_no_link_and_no_failure(tiers, joined):
    topology = tiers | {"leaves": 4, "failed_links": links(1, plane=1)}
    if tiers:
        core = {"pod": 1, "spine": "spine0", "core": 0, "plane": None if joined else 0}
        topology["failed_core_links"] = [core]
    found = []
    for workload in (PER_FLOW, STRIPED):
        instance = load(topology, workload, joined=joined)
        graph = pl.solve(instance).to_networkx()
        rates = {(a, b): rate for a, b, rate in graph.edges(data="rate") if "host" not in a + b}
        found.append((rates, list(scenarios.single_link_failures(instance))))
    assert found[0] == found[1]


def test_a_failure_takes_one_parallel_link_or_one_spine_of_one_plane():
    instance = load({"parallel_links": 2})
    link = dict(scenarios.single_link_failures(instance))["plane1/leaf0 - plane1/spine0"]
    spine = dict(scenarios.single_spine_failures(instance))["plane1/spine0"]
    for changes, working in ((link, [4, 4, 3, 4]), (spine, [4, 4, 2, 2])):
        fabric = pl.replace(instance, *changes.popitem()).view.fabric
        assert np.count_nonzero(fabric.up, axis=(1, 2)).tolist() == working


@pytest.mark.parametrize("joined", [False, True])
@pytest.mark.parametrize("per_port", [False, True])
def test_routes_take_the_address_of_a_port_or_of_its_nic(per_port, joined, tmp_path, caplog):
    instance = load(joined=joined)
    names = Labels(instance).hosts if per_port else instance.topology.host_names()
    (tmp_path / "ips").write_text("".join(f"{x},10.0.{at}.1/31\n" for at, x in enumerate(names)))
    options = {"addresses": tmp_path / "ips", "example": True}
    pl.export(pl.solve(instance), "frr-policy", tmp_path / "r.txt", options=options)
    for plane in range(2):
        text = (tmp_path / f"r.plane{plane}%2Fleaf0.load.conf").read_text()
        assert re.findall(r"permit 10\.0\.(\d)", text) == [str(2 + 4 * plane * per_port)]
    assert ("share one address" in caplog.text) == (joined and not per_port)


def test_exports_name_the_port_and_the_plane(tmp_path):
    result = pl.solve(load(workload={"flows": [FLOW | {"size": "1 GB"}]}))
    pl.export(result, "source-routes", tmp_path / "r.csv")
    rows = list(csv.DictReader((tmp_path / "r.csv").read_text().splitlines()))
    assert [row["nic_port"] for row in rows] == ["0", "1"]
    assert re.fullmatch(r"plane1/leaf0>plane1/spine\d>plane1/leaf1", rows[1]["segments"])
    pl.export(result, "htsim-cm", tmp_path / "r.cm")
    assert (tmp_path / "r.cm").read_text().count("0->2 ") == 2


@repeated("seed", range(40), quick=1, in_ci=8)
def test_equal_planes_are_as_fast_as_one_with_their_total_rate(seed):
    rng = np.random.default_rng(seed)
    count = int(rng.choice([2, 4]))
    topology = (TREE if seed % 2 else {}) | {"leaves": 4, "failed_links": links(0)}
    flows = [
        {"from": f"host{a}", "to": f"host{b}", "size": f"{rng.integers(1, 9)} GB"}
        for a, b in enumerate(rng.permutation(8))
        if a != b
    ]
    workload = PER_FLOW | {"flows": flows}
    planes = load(topology | {"link_rate": "0.5 GB/s"}, workload, count=count, joined=seed % 4 > 1)
    single = load(topology | {"link_rate": f"{count / 2} GB/s", "planes": None}, workload)
    assert pl.solve(planes, "spraying").value == pytest.approx(pl.solve(single).value, rel=1e-5)


@repeated("seed", [10, 8, 3, *range(12, 14)], quick=0, in_ci=3)
def test_the_exports_deliver_the_predicted_time_and_the_advice_never_loses(seed):
    found = ratios(seed)
    assert found["plan: paced / sampled time"] == pytest.approx(1, abs=0.03)
    assert found["tuned ECMP: quoted / sampled time"] == pytest.approx(1, abs=0.03)
    assert found["advice / tuned ECMP"] <= 1.01
