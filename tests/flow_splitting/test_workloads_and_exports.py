"""Trees, rails, jobs and fluid times by hand or by plain simulation; every export read back."""

import binascii
import csv
import itertools
from collections import Counter, defaultdict
from fractions import Fraction
from ipaddress import ip_address
from pathlib import Path

import numpy as np
import pytest
from repeats import ALL, repeated

import planner as pl
from planner.models.flow_splitting.evaluation.simulation import event_loop
from planner.models.flow_splitting.input.collectives import tree_messages
from planner.pictures.flow_splitting import pictures
from planner.solvers.flow_splitting.baselines.wcmp import apportion

SHIPPED = Path(__file__).parents[2] / "instances" / "flow_splitting"
TWO = {"kind": "leaf_spine", "leaves": 4, "spines": 3, "hosts_per_leaf": 2, "link_rate": "1 MB/s"}
DOWN = {"failed_links": [{"leaf": "leaf0", "spine": "spine1"}]}
RING = {"operation": "all_gather", "algorithm": "ring", "size": "24 MB"}


def solve(topology, method="auto", options=None, **workload):
    head = {"problem": "flow_splitting", "schema_version": 1, "name": "x"}
    return pl.solve({**head, "topology": topology, "workload": workload}, method, options=options)


def flows(*rows):
    return [{"from": f"host{a}", "to": f"host{b}", "size": f"{size} MB"} for a, b, size in rows]


def exported(result, kind, folder, **options):
    (path,) = pl.export(result, kind, folder / f"{kind}.csv", options=options)
    return list(csv.DictReader(path.read_text().splitlines()))


@pytest.fixture(scope="module")
def tree():
    core = {"kind": "fat_tree", "pods": 2, "cores_per_spine": 2, "core_rate": "0.25 MB/s"}
    return solve(TWO | DOWN | core, collective=RING)


@pytest.mark.parametrize("ranks", [2, 3, 12, 13, 64])
def test_two_trees_span_the_ranks_and_nobody_sends_more_than_twice_the_buffer(ranks):
    source, target = tree_messages(ranks)
    for children, parents in zip(source.reshape(4, -1)[:2], target.reshape(4, -1)[:2], strict=True):
        above = np.arange(ranks)
        above[children] = parents
        for _ in range(3):
            above = above[above]
        assert len(set(above)) == 1
    assert np.bincount(source).max() <= 4


@pytest.mark.parametrize(("forward", "theta", "hosts"), [(True, 0, 4.5), (False, 1, 3)])
def test_forwarding_keeps_traffic_on_its_rail(forward, theta, hosts):
    """6 MB stay in the server; 3 MB go to the other rail of the next one."""
    rails = {"count": 2, "scale_up_rate": "2 MB/s", "forward": forward}
    result = solve(
        TWO | {"rails": rails, "nic_rate": "1.5 MB/s"},
        "ethereal",
        flows=flows((0, 1, 6), (0, 3, 3)),
    )
    assert (result.metrics["theta"], result.metrics["nic_time"]) == pytest.approx((theta, hosts))


@pytest.mark.exhaustive
@pytest.mark.parametrize(("rate", "line"), [(2, "link within a server"), (9, "NIC")])
def test_the_line_in_a_plot_of_rails_names_its_bottleneck(rate, line):
    rails = {"count": 2, "scale_up_rate": f"{rate} MB/s", "forward": False}
    topology = TWO | {"rails": rails, "nic_rate": "1.5 MB/s"}
    result = solve(topology, "ethereal", flows=flows((0, 1, 6), (0, 3, 3)))
    (loads,) = (each for each in pictures(result) if each.name == "loads")
    assert f"busiest {line}" in loads.svg()


def test_jobs_slow_one_another_where_they_meet():
    sent = {"a": (0, 2, 1), "b": (1, 3, 4), "c": (4, 6, 2)}
    result = solve(
        TWO | {"spines": 1},
        jobs=[{"name": name, "flows": flows(row)} for name, row in sent.items()],
    )
    assert result.metrics["job_times"] == pytest.approx([2, 5, 2])
    assert result.metrics["job_slowdowns"] == pytest.approx([2, 1.25, 1])
    with pytest.raises(pl.InputError, match=r"jobs\[0\].collective.ranks"):
        solve(
            TWO, jobs=[{"name": "a", "collective": RING | {"ranks": 4, "offset": 2, "stride": 2}}]
        )


def test_the_shipped_fluid_example_has_the_expected_flow_times(tmp_path):
    result = pl.solve(SHIPPED / "fluid.yaml")
    times = [float(row["time"]) for row in exported(result, "flow-times", tmp_path)]
    assert times == list(result.metrics["flow_times"]) == [8, 8, 2]


def sharing(seed, count, links):
    rng = np.random.default_rng(seed)
    path = 1 + rng.integers(links, size=(3, count)) + links * np.arange(3)[:, None]
    path[2, ::2] = 0
    rate = np.append(np.inf, rng.integers(1, 4, 3 * links))
    return event_loop.FluidSimulation(
        np.arange(count), rng.integers(1, count, count) * 1.0, path, rate
    )


@repeated("seed", range(10), quick=1, in_ci=ALL)
def test_fluid_times_equal_exact_progressive_filling(seed):
    shared = sharing(seed, 14, 4)
    left, now, ends = dict(enumerate(map(Fraction, shared.size))), 0, [0] * 14
    while left:
        speed, room = {}, dict(enumerate(map(Fraction, shared.rate[1:]), 1))
        while rest := {flow: set(shared.links[:, flow]) - {0} for flow in left.keys() - speed}:
            users = Counter(itertools.chain(*rest.values()))
            share, full = min((room[link] / count, link) for link, count in users.items())
            flow = next(flow for flow in rest if full in rest[flow])
            speed[flow] = share
            room |= {link: room[link] - share for link in rest[flow]}
        step, first = min((left[flow] / speed[flow], flow) for flow in left)
        ends[first] = now = now + step
        left = {flow: left[flow] - step * speed[flow] for flow in left.keys() - {first}}
    assert shared.ends(shared.flow).tolist() == pytest.approx(ends, rel=1e-8)
    assert shared.is_exact


@pytest.mark.exhaustive
def test_batched_fluid_times_say_so_and_stay_close(monkeypatch):
    shared = sharing(0, 500, 10)
    exact = shared.ends(shared.flow)
    shared.precision = event_loop.FINE._replace(exact_subflows=0)
    assert shared.ends(shared.flow) == pytest.approx(exact, rel=0.02)
    assert not shared.is_exact
    monkeypatch.setattr(event_loop, "MIN_BANDED_SUBFLOWS", 100)
    banded = shared.ends(shared.flow)
    assert np.abs(banded / exact - 1).mean() < 0.005
    assert banded.max() == pytest.approx(exact.max(), rel=1e-3)


def test_weights_of_a_group_equal_brute_force():
    share = np.random.default_rng(0).dirichlet([1, 1, 1], 20)
    every = np.array([each for each in itertools.product(range(8), repeat=3) if 0 < sum(each) < 8])
    found = apportion(share, np.full(20, 7))
    best = (every / every.sum(1, keepdims=True) / share[:, None]).max(2).min(1)
    assert (found / found.sum(1, keepdims=True) / share).max(1) == pytest.approx(best)


def test_a_table_that_cannot_reach_every_leaf_is_refused():
    """leaf2 reaches leaf0 only over spine1, and leaf1 only over spine0."""
    failed = [["leaf0", "spine0"], ["leaf1", "spine1"]]
    topology = {"kind": "leaf_spine", "leaves": 3, "spines": 2, "link_rate": "1 GB/s"}
    demands = [{"from": "leaf2", "to": leaf, "size": "1 GB"} for leaf in ("leaf0", "leaf1")]
    data = {
        "problem": "flow_splitting",
        "topology": topology | {"failed_links": failed},
        "workload": {"splitting": "free", "demands": demands},
    }

    with pytest.raises(pl.InputError, match="no weights were found that reach every leaf"):
        pl.solve(data, "wcmp", options={"table": 1})


@pytest.mark.parametrize("table", [3, 7, 64])
def test_exported_wcmp_weights_fit_the_table_size_and_give_the_planned_time(table, tmp_path):
    result = solve(TWO | DOWN, "wcmp", {"table": table}, demands={"uniform": "1 MB"})
    groups, entries, load = defaultdict(dict), defaultdict(dict), Counter()
    for row in exported(result, "wcmp-weights", tmp_path, table=table):
        groups[row["leaf"], row["target_leaf"]][row["spine"]] = int(row["weight"])
        entries[row["leaf"]][row["group"], row["spine"]] = int(row["weight"])
    for (source, target), weights in groups.items():
        for spine, weight in weights.items():
            load.update(
                dict.fromkeys([(source, spine), (spine, target)], weight / sum(weights.values()))
            )
    assert max(sum(own.values()) for own in entries.values()) <= table
    assert max(load.values()) == pytest.approx(result.value)
    assert result.status == "optimal" or table == 3
    with pytest.raises(pl.CapabilityError, match="--method wcmp"):
        exported(result, "wcmp-weights", tmp_path, table=1)


def time_of(rows, choose):
    """Return the time of 7 ring steps on `tree` if `choose(row, spines)` gives spine and core."""
    time = Counter()
    for row in rows:
        leaves = [int(row[end][4:]) // 2 for end in ("source", "target")]
        spine, core = choose(row, [0, 2] if 0 in leaves else [0, 1, 2])
        for side, leaf in enumerate(leaves):
            time[side, leaf, spine] += int(row["bytes"]) / 1e6
            if leaves[0] // 2 != leaves[1] // 2:
                time[side, leaf // 2, spine, core] += int(row["bytes"]) / 0.25e6
    return pytest.approx(7 * max(time.values()), rel=1e-5)


@pytest.mark.exhaustive
@pytest.mark.parametrize(("name", "crc"), [("crc32", binascii.crc32), ("crc16", binascii.crc_hqx)])
def test_hashed_source_ports_take_the_planned_time(tree, name, crc, tmp_path):
    def choose(row, spines):
        key = ip_address(row["source_ip"]).packed + ip_address(row["target_ip"]).packed
        value = crc(key + bytes.fromhex(f"11{int(row['udp_source_port']):04x}{4791:04x}"), 5)
        return spines[value % len(spines)], value >> 6 & 1

    hosts = tmp_path / "hosts.csv"
    hosts.write_text("host,ip\n" + "".join(f"host{at}, fd00::{at}\n" for at in range(8)))
    assert tree.value == time_of(
        exported(tree, "source-ports", tmp_path, hash=name, seed=5, addresses=hosts), choose
    )
    with pytest.raises(pl.CapabilityError, match="no port leads"):
        exported(tree, "source-ports", tmp_path, hash=name, rotate=0)


@pytest.mark.exhaustive
def test_source_routes_loads_and_plots_show_the_planned_time(tree, tmp_path):
    rows = exported(tree, "source-routes", tmp_path)
    assert tree.value == time_of(rows, lambda row, _: divmod(int(row["path_id"]), 256)[::-1])
    assert "leaf3>pod1/spine2>spine2/core1>pod0/spine2>leaf0" in [row["segments"] for row in rows]
    times = [float(row["load_over_rate"]) for row in exported(tree, "link-loads", tmp_path)]
    assert (len(times), 7 * max(times)) == (46, pytest.approx(tree.value))
    assert "of 46 directed links" in pictures(tree)[0].caption


def test_connection_matrix_is_imported_again(tree, tmp_path):
    from planner.formats.flow_splitting.fabrics.htsim_cm import read_connections
    from planner.formats.source import Source

    (path,) = pl.export(tree, "htsim-cm", tmp_path / "ring.cm")
    sent, connections = Counter(), read_connections(Source(path), 8).connections
    for each in connections:
        sent[each.round, each.source, each.target] += each.size
    assert sent == {(turn, at, (at + 1) % 8): 3_000_000 for turn in range(7) for at in range(8)}
    assert len(connections) == 7 * tree.metrics["parts"]


def test_connection_matrix_omits_nvlink_traffic(tmp_path):
    """Of four exchanges among 16 GPUs, only the last leaves the two servers."""
    collective = {"operation": "reduce_scatter", "algorithm": "halving_doubling"}
    collective |= {"size": "16 MB", "ranks": 16}
    result = pl.solve(pl.new("flow_splitting"), overrides={"workload.collective": collective})
    (path,) = pl.export(result, "htsim-cm", tmp_path / "all.cm")
    assert "Connections 16\nTriggers 0\n" in path.read_text()
    assert path.read_text().count("start 0 size 1000000\n") == 16
    with pytest.raises(pl.CapabilityError, match="NVLink"):
        pl.export(result, "htsim-cm", tmp_path / "first.cm", options={"step": 0})


def test_connection_matrix_holds_only_32_bit_sizes(tmp_path):
    def export(size):
        topology = {"kind": "leaf_spine", "leaves": 2, "spines": 1, "hosts_per_leaf": 1}
        topology |= {"link_rate": "1 GB/s", "nic_rate": "1 GB/s"}
        flows = [{"from": "host0", "to": "host1", "size": f"{size} B"}]
        instance = pl.instance("flow_splitting", topology=topology, workload={"flows": flows})
        return pl.export(pl.solve(instance), "htsim-cm", tmp_path / "flow.cm")[0].read_text()

    assert "size 2147483647\n" in export(2**31 - 1)
    with pytest.raises(pl.CapabilityError, match=r"below 2 GiB.* by 2 or more"):
        export(2**31)
