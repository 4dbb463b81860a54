"""The template, the defaults of version 2, and the changes that a newcomer makes."""

from collections import Counter

import pytest
from answer_text import said
from repeats import ALL, repeated

import planner as pl
from planner.models.flow_splitting.reporting.question import question_rows
from planner.results.performance import headline_parts
from planner.results.run_warnings import input_warnings
from planner.solvers.flow_splitting.baselines.ecmp import nccl_connections

FABRIC, POOL, COLLECTIVE = "cluster.fabrics.eth", "cluster.pools[0]", "workload.collective"
RATE = 45e9
"""Payload bytes per second of a NIC or link."""
RING_TIME = 2 * 127 / 128 * 1e9 / (8 * RATE)
ALL_REDUCE = {"operation": "all_reduce", "size": "1 GB"}
CABLED = {
    f"{POOL}.nodes": 4,
    f"{FABRIC}.hosts": {f"leaf{n}": [f"gpus-{n}/{k}" for k in range(8)] for n in range(4)},
    f"{FABRIC}.servers": {f"gpus-{n}": [f"gpus-{n}/{k}" for k in range(8)] for n in range(4)},
}


def changed(overrides):
    return pl.load(pl.new("flow_splitting"), overrides=overrides)


def codes(result):
    return [warning.code for warning in result.warnings]


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("spines", "rings_per_link"),
    [
        *((spines, pytest.approx(8 / spines)) for spines in (2, 4, 8)),
        (6, pytest.approx(1.556, rel=0.005)),  # Two rings are hashed, as 64 balls into 6 bins.
    ],
)
def test_the_template_loads_as_routes_on_any_number_of_spines(spines, rings_per_link, tmp_path):
    result = pl.solve(changed({f"{FABRIC}.spines": spines}))
    assert result.value / RING_TIME == rings_per_link
    assert not result.warnings
    files = {name: tmp_path / name for name in ("addresses", "neighbours")}
    files["addresses"].write_text(
        "".join(f"gpus-{n // 8}/{n % 8},10.0.{n}.1\n" for n in range(128))
    )
    uplinks = "".join(f"leaf*,spine{n},swp{n}\n" for n in range(spines))
    files["neighbours"].write_text(f"switch,peer,neighbour\n{uplinks}")
    assert len(pl.export(result, "frr-policy", tmp_path / "routes.txt", options=files)) == 1 + 2 * 8


def test_version_1_keeps_the_direct_exchange_with_a_warning():
    result = pl.solve(changed({"schema_version": 1}))
    assert result.value == pytest.approx(2 * 16 * 112 * 1e9 / 128 / (8 * RATE))
    assert codes(result) == ["default-replaced"]
    assert not codes(
        pl.solve(changed({"schema_version": 1, f"{COLLECTIVE}.operation": "all_to_all"}))
    )


@pytest.mark.parametrize("is_job", [False, True])
@pytest.mark.parametrize(
    ("version", "fields", "algorithm"),
    [
        (1, {}, "direct"),
        (2, {}, "ring"),
        (2, {"operation": "all_gather"}, "ring"),
        (2, {"operation": "all_to_all"}, "direct"),
        (2, {"algorithm": "direct"}, "direct"),
    ],
)
def test_the_algorithm_survives_reloading(version, fields, algorithm, is_job):
    workload = {"collective": ALL_REDUCE | fields}
    workload = {"jobs": [{"name": "a", **workload}]} if is_job else workload
    instance = changed({"schema_version": version, "workload": workload})
    for each in (instance, pl.load(instance.data())):
        assert each.workload.collectives[0].algorithm == algorithm
    assert ("NCCL's ring" in str(input_warnings(instance))) == (version == 1)


@pytest.mark.parametrize("wiring", [CABLED, {f"{POOL}.nodes": 4}])
def test_a_stride_gives_a_single_ring_of_single_gpus(wiring):
    instance = changed(wiring | {f"{COLLECTIVE}.stride": 4, f"{POOL}.gpus_per_node": 16})
    assert pl.solve(instance).value == pytest.approx(2 * 7 / 8 * 1e9 / RATE)


@repeated("nics", [1, 2, 4, 8], quick=1, in_ci=ALL)
@pytest.mark.parametrize("is_job", [False, True])
def test_gpus_that_share_a_nic_all_send_through_it(nics, is_job):
    def time(operation):
        workload = {"collective": ALL_REDUCE | {"operation": operation}}
        workload = {"jobs": [{"name": "a", **workload}]} if is_job else workload
        pool = {f"{POOL}.nodes": 3, f"{POOL}.nics[0].count": nics}
        return pl.solve(changed(pool | {"workload": workload})).value

    messages = Counter(a * nics // 8 for a in range(24) for b in range(24) if a // 8 != b // 8)
    assert time("all_to_all") == pytest.approx(max(messages.values()) * 1e9 / 24 / RATE)
    assert time("all_reduce") == pytest.approx(2 * 23 / 24 * 1e9 / (nics * RATE))


@pytest.mark.parametrize("version", [1, 2])
def test_rings_use_all_nics_of_the_servers_in_the_cluster_description(version):
    ring = {"schema_version": version, f"{COLLECTIVE}.algorithm": "ring"}
    assert pl.solve(changed(ring | {f"{FABRIC}.rails": None})).value == pytest.approx(RING_TIME)
    hosts = {"a": "gpus-[0-1,4-5,8-9,12-13]", "b": "gpus-[2-3,6-7,10-11,14-15]"}
    jobs = [{"name": x, "training": {"hosts": hosts[x], "data_size": "9 GB"}} for x in hosts]
    two = changed({"schema_version": version, f"{FABRIC}.leaves": 4, "workload": {"jobs": jobs}})
    assert pl.solve(two).value == pytest.approx(16 * 9e9 / (8 * RATE))


@pytest.mark.parametrize(("place", "others"), [("topology", {}), (FABRIC, {}), (FABRIC, CABLED)])
def test_a_failed_link_can_be_written_as_a_pair_of_names(place, others):
    pair, record = (
        changed(others | {f"{place}.failed_links": [link]})
        for link in (["leaf2", "spine0"], {"leaf": "leaf2", "spine": "spine0"})
    )
    assert pair.data() == record.data()


@repeated("version", [1, 2], quick=[1], in_ci=ALL)
def test_a_list_of_counts_is_not_silently_a_list_of_names(version):
    result = pl.solve(changed({"schema_version": version, f"{FABRIC}.spines": [2, 4, 8]}))
    assert "`topology.spines` over 2, 4, 8" in result.warnings[-1].message
    assert not codes(pl.solve(changed({f"{FABRIC}.spines": [0, 1]})))


@repeated("spines", [8, 32], quick=1, in_ci=ALL)
def test_an_answer_for_one_step_says_so(spines):
    instance = changed({f"{COLLECTIVE}.step": 0, f"{FABRIC}.spines": spines})
    assert "for step 0 of the collective alone" in said(pl.solve(instance))
    assert dict(question_rows(instance))["traffic"].endswith("step 0 only")


def test_the_question_names_the_traffic_and_its_default():
    rows = dict(question_rows(changed({f"{POOL}.nics[0].count": 4})))
    rings = "4 rings over 16 servers, one per NIC"
    assert rows["traffic"] == "all-reduce of 1 GB on 128 ranks"
    assert rings in rows["assumed"]
    assert rows["per leaf"] == "up to 8 NICs, and uplinks with a line rate of up to 3.2 Tbit/s"

    rows = dict(
        question_rows(changed({f"{POOL}.nics[0].count": 4, f"{COLLECTIVE}.algorithm": "ring"}))
    )
    assert rows["traffic"] == f"all-reduce of 1 GB on 128 ranks: {rings}"
    assert rings not in rows["assumed"]


@pytest.mark.parametrize(
    ("changes", "rate", "assumed"),
    [
        ({}, 400, "90 % of the line rate"),
        ({f"{POOL}.nics[0].efficiency": 0.8}, 400, "80 % of the line rate"),
        ({"topology.nic_rate": "300 Gbit/s"}, 300, "rates count only payload"),
    ],
)
def test_the_question_has_the_rate_that_the_user_wrote(changes, rate, assumed):
    instance = changed(changes)
    rows = dict(question_rows(instance))
    assert f"128 NICs of {rate} Gbit/s" in rows["network"]
    assert assumed in rows["assumed"]
    assert not any("line rate" in note for note in instance.origin.notes)


@pytest.mark.parametrize(
    ("rate", "limit", "fact"),
    [(200, "the uplinks of every leaf", "its links allow"), (800, "the NICs,", "need 5.51 ms")],
)
def test_the_overview_names_the_bottleneck(rate, limit, fact):
    """The NICs need 5.51 ms, links within servers 3.86 ms, and the fabric 11.0 or 2.76 ms."""
    result = pl.solve(changed({f"{FABRIC}.link_rate": f"{rate} Gbit/s"}))
    assert dict(headline_parts(result).details)["bottleneck"].startswith(limit)
    (reason,) = pl.explain(result).reasons
    assert fact in reason.message


def test_a_small_collective_warns_that_latency_dominates():
    small = {f"{COLLECTIVE}.size": "1 MB"}
    assert "this plan 5.14 GB/s 386 us" in said(pl.solve(changed(small)))
    (warning,) = pl.solve(changed(small | {"topology.latency": "1us"})).warnings
    assert "Expect 1.02 ms" in warning.message  # 254 steps over 4 links.


def test_ecmp_hashes_each_pair_of_gpus_behind_two_nics():
    instance = changed({f"{POOL}.nics[0].count": 4, f"{COLLECTIVE}.operation": "all_to_all"})
    assert nccl_connections(instance) == [4]


def test_hosts_beyond_the_number_of_nodes_are_noted():
    assert "all of its `hosts`" in str(changed({f"{POOL}.hosts": "gpu[01-64]"}).origin.notes)
