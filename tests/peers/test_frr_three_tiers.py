"""The FRR export of a fat-tree, loaded into every tier, and followed by packets."""

from collections import Counter

import pytest

from planner.formats.flow_splitting.plans.rows import part_rows, traffic_rows

from .packet_fabric import Link, packet_fabric
from .test_frr import JOBS, apply, configure, export, set_ups, solved, transfers

pytestmark = pytest.mark.slow

TREE = {"kind": "fat_tree", "pods": 2, "spines": 2, "hosts_per_leaf": 2, "core_rate": "20 Mbit/s"}
CORES = {
    "two cores": {"cores_per_spine": 2},
    "parallel links": {"cores_per_spine": 1, "core_parallel_links": 2},
}
RANKS = [f"host{host}" for host in (0, 4, 1, 6, 2, 5, 3, 7)]  # Every hop changes pods.
RING = {"collective": JOBS["ring"][1]["collective"] | {"size": "16 MB", "ranks": RANKS}}
del RING["collective"]["placement"]


def planned_links(row):
    up_lane, down_lane = row.lanes
    lanes = (up_lane, *row.core_lanes, down_lane)
    return tuple(map(Link, row.path, row.path[1:], lanes))


def planned_routes(fabric, rows):
    """Return every switch's next hops: the planned one if that is a shortest, or else ECMP."""
    routes = fabric.ecmp_groups()
    for row in rows:
        for link in planned_links(row):
            if link in routes.get((link.tail, row.target), ()):
                routes[link.tail, row.target] = {link}
    return routes


def load(fabric, result, rows, folder):
    export(result, fabric, folder)
    configure(fabric, fabric.switches, set_ups(folder)[1])
    apply("load", fabric, folder)
    fabric.wait_for_routes(planned_routes(fabric, rows))


@pytest.mark.parametrize("cores", CORES)
def test_packets_take_the_planned_links_and_survive_a_failure(cores, tmp_path):
    instance, result = solved(TREE | CORES[cores], RING)
    rows = list(part_rows(instance, result.plan))
    assert [len(row.path) for row in rows] == [5] * 8

    with packet_fabric(instance.topology, frr=True) as fabric:
        # This also waits until all routes that the plan does not pin are whole ECMP groups.
        load(fabric, result, rows, tmp_path)
        for row in rows:
            assert fabric.trace(row.source, row.target) == planned_links(row)

        planned = Counter()
        for row in rows:
            planned.update(dict.fromkeys(planned_links(row), row.size))
        carried = fabric.send(transfers(instance, 0)).link_bytes
        assert carried == pytest.approx({x: planned[x] for x in carried}, abs=rows[0].size / 10)

        # A link from a core switch fails, and then one from a spine to a leaf.
        for link in (planned_links(rows[0])[2], planned_links(rows[1])[3]):
            fabric.fail(link)
            fabric.wait_for_routes(planned_routes(fabric, rows))
            working = set(fabric.switch_links())
            for row in rows:
                path = fabric.trace(row.source, row.target)
                assert len(path) == 4
                assert (path == planned_links(row)) == working.issuperset(planned_links(row))
            fabric.send(transfers(instance, 0))  # Fails unless every byte arrives.

        apply("remove", fabric, tmp_path)
        fabric.wait_for_routes(fabric.ecmp_groups())


@pytest.mark.parametrize("setting", ["", "bgp bestpath med missing-as-worst"])
def test_parallel_core_links_are_followed_however_a_missing_med_ranks(setting, tmp_path):
    instance, result = solved(TREE | CORES["parallel links"], RING)
    rows = list(part_rows(instance, result.plan))
    assert {row.core_lanes[1] for row in rows} == {0, 1}

    with packet_fabric(instance.topology, frr=True) as fabric:
        if setting:
            configure(fabric, fabric.switches, "router bgp", setting)
            assert setting in fabric.vtysh("spine0/core0", "-c", "show running-config")
        load(fabric, result, rows, tmp_path)

        traced = [fabric.trace(row.source, row.target) for row in rows]
        assert traced == list(map(planned_links, rows))


def test_a_partly_pinned_plan_leaves_the_other_groups_whole(tmp_path):
    failed = [{"pod": 0, "spine": "spine0", "core": 0}]
    workload = RING | {"routes": "per_target_or_ecmp"}
    instance, result = solved(TREE | CORES["two cores"], workload, failed_core_links=failed)
    rows = [row for row in traffic_rows(instance, result.plan) if "ECMP" not in row.path]
    assert 0 < len(rows) < 8

    with packet_fabric(instance.topology, frr=True) as fabric:
        load(fabric, result, rows, tmp_path)
        for row in rows:
            assert fabric.trace(row.source, row.target) == planned_links(row)
