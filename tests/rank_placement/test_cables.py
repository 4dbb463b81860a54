"""Rank orders on fabrics with cables, against hand calculations, an LP and enumeration."""

import copy
import itertools
import json
import threading
from collections import Counter
from pathlib import Path

import numpy as np
import pytest
import yaml
from answer_text import said
from click.testing import CliRunner
from random_instances.rank_placement import draw
from repeats import ALL, repeated
from scipy.optimize import linprog

import planner as pl
from benchmarks.support.driver import DATA as PUBLIC_DATA
from planner.cli.main import main
from planner.models.base.errors import InputError
from planner.models.rank_placement.certificate import counting_bound
from planner.models.rank_placement.enumeration import optimum
from planner.models.rank_placement.explain import explain
from planner.models.rank_placement.plan import OrderPlan
from planner.solvers.contract import Budget, Run
from planner.solvers.rank_placement.descent import Descent
from planner.solvers.rank_placement.loads import Loads
from planner.solvers.rank_placement.search import solve

ROOT = Path(__file__).parents[2]
DATA = PUBLIC_DATA / "clusters"
SIX = yaml.safe_load((ROOT / "instances/rank_placement/six_hosts.yaml").read_text())
BEST = ["a0", "a1", "b0", "c1", "c0", "b1"]
HEAD = {"problem": "rank_placement", "schema_version": 1, "name": "test"}
DENSE = {"pipeline": 8, "data_size": "8 GB", "pipeline_size": "0.5 GB"}
MOE = {"pipeline": 4, "data_size": "2 GB", "pipeline_size": "1 GB"}
MOE |= {"expert_group": 8, "expert_size": "56 GB"}


def irregular(seed, nodes=16, tables=True):
    """Return two-port servers on four leaves and three spines, with random rates and tables."""
    rng = np.random.default_rng(seed)
    switches = ["l0", "l1", "l2", "l3", "s0", "s1", "s2"]
    ports = [f"n{node}/{rail}" for node in range(20) for rail in range(2)]
    leaf = rng.integers(4, size=len(ports))
    links = [
        {"a": low, "b": high, "rate": f"{rng.integers(1, 4)} GB/s"}
        for low in switches[:4]
        for high in switches[4:]
    ]
    links += [
        {"a": port, "b": switches[at], "rate": "2 GB/s" if port == "n3/1" else "8 GB/s"}
        for port, at in zip(ports, leaf, strict=True)
    ]
    topology = {"kind": "graph", "nodes": switches + ports, "hosts": ports, "links": links}
    topology["servers"] = {f"n{node}": ports[2 * node : 2 * node + 2] for node in range(20)}
    if tables:
        rows = [np.where(leaf == at, at, rng.integers(4, 7, len(ports))) for at in range(4)]
        next_hop = np.array([*rows, leaf, leaf, leaf]).tolist()
        topology["forwarding"] = {"switches": switches, "targets": ports, "next_hop": next_hop}
    training = MOE | {"nodes": nodes, "pipeline": 2, "expert_group": 4, "expert_size": "6 GB"}
    return HEAD | {"topology": topology, "workload": {"training": training}}


def with_context_ring(data):
    ring = {"name": "context", "pattern": "ring", "group": 4, "size": "3 GB"}
    data["workload"]["training"] |= {"other": [ring], "context_ports": 1}
    return data


@pytest.mark.parametrize("tables", [True, False])
def test_a_context_ring_on_one_port_is_a_ring_of_servers_with_only_that_port(tables):
    data = irregular(0, tables=tables)
    ring = {"name": "context", "pattern": "ring", "group": 16, "size": "3 GB"}
    hosts = {"hosts": "n[4-19]"}
    data["workload"]["training"] = hosts | {"other": [ring], "context_ports": 1}
    found = pl.solve(data, "as_given")
    data["topology"]["servers"] = {f"n{node}": [f"n{node}/0"] for node in range(20)}
    data["workload"]["training"] = hosts | {"other": [ring | {"size": "6 GB"}]}
    expected = pl.solve(data, "as_given")
    assert found.value == pytest.approx(expected.value)
    for name in ("nic_time", "leaf_crossing"):
        assert found.metrics[name] == pytest.approx(expected.metrics[name])


def test_a_slow_rail_that_a_context_ring_does_not_use_does_not_raise_the_bound():
    topology = {"kind": "leaf_spine", "leaves": 4, "spines": 2, "rails": {"count": 2}}
    topology |= {"hosts_per_leaf": 2, "link_rate": "1 GB/s", "nic_rate": "8 GB/s"}
    topology["link_overrides"] = [
        {"leaf": "leaf1", "spine": spine, "up_rate": "0.1 GB/s"} for spine in ("spine0", "spine1")
    ]
    data = with_context_ring(HEAD | {"topology": topology, "workload": {"training": {}}})
    instance = pl.load(data)
    assert counting_bound(instance)[1] == pytest.approx(6 / 2)  # GB over GB/s of rail 0.
    assert optimum(instance) == pytest.approx(6 / 2)


def test_context_ports_need_a_context_phase():
    with pytest.raises(InputError, match="no phase is named `context`"):
        pl.load(irregular(0), overrides={"workload.training.context_ports": 1})


def test_tables_are_followed_port_by_port():
    data = irregular(0)
    topology, instance = data["topology"], pl.load(data)
    tables, rate, leaf = topology["forwarding"], {}, {}
    for link in topology["links"]:
        rate[link["a"], link["b"]] = rate[link["b"], link["a"]] = float(link["rate"][0]) * 1e9
        leaf[link["a"]] = link["b"]
    hosts, expected, crossing = [f"n{at}" for at in range(17, 1, -1)], [], 0
    for phase in instance.allocation.phases:
        loads = Counter()
        for source, target, size in zip(phase.source, phase.target, phase.size, strict=True):
            for rail in range(2):
                path, end = [f"{hosts[source]}/{rail}"], f"{hosts[target]}/{rail}"
                path.append(leaf[path[0]])
                crossing += size * (path[1] != leaf[end])
                while path[-1] != leaf[end]:
                    row = tables["next_hop"][tables["switches"].index(path[-1])]
                    path.append(tables["switches"][row[tables["targets"].index(end)]])
                loads.update(dict.fromkeys(zip(path, [*path[1:], end], strict=True), size))
        expected.append(max(load / rate[link] for link, load in loads.items()))
    result = pl.evaluate(instance, {"kind": "order", "hosts": hosts})
    assert result.metrics["phase_times"] == pytest.approx(expected)
    assert result.metrics["leaf_crossing"] == pytest.approx(crossing)
    assert result.metrics["nic_time"] == pytest.approx((2 + 1 + 1 + 6) / 2)


def best_split(cables, phase, order):
    """Return the time of the best split over the two-hop paths of a leaf-spine fabric."""
    cabling, demand = cables.cabling, Counter()
    link = {ends: at for at, ends in enumerate(zip(cabling.tail, cabling.head, strict=True))}
    for source, target, size in zip(phase.source, phase.target, phase.size, strict=True):
        for pair in zip(cables.switch[order[source]], cables.switch[order[target]], strict=True):
            demand[pair] += size * (pair[0] != pair[1])
    paths = [
        (row, link[source, via], link[via, target])
        for row, (source, target) in enumerate(demand)
        for via in range(len(cabling.switches))
        if (source, via) in link and (via, target) in link
    ]
    served, used = np.zeros((len(demand), len(paths) + 1)), np.zeros((len(link), len(paths) + 1))
    for column, (row, up, down) in enumerate(paths):
        served[row, column] = used[up, column] = used[down, column] = 1
    used[:, -1] = -cabling.rate / 1e9
    sizes = np.array(list(demand.values())) / 1e9
    return linprog(np.eye(len(paths) + 1)[-1], used, np.zeros(len(link)), served, sizes).fun


@repeated("seed", range(3), quick=1, in_ci=ALL)
def test_adaptive_routing_is_achievable_and_close_to_the_best_split(seed):
    cables = pl.load(irregular(seed, tables=False)).cables
    order = np.arange(4, 20)
    best = [best_split(cables, phase, order) for phase in cables.allocation.phases]
    ratio = cables.times(order) / np.maximum(best, cables.nic_times(order))
    assert ratio.min() >= 1 - 1e-7
    assert ratio.max() <= 1.01


def test_adaptive_routing_avoids_a_bottleneck_on_three_tiers():
    # Spine s0 has fast links to its leaves but a slow one to its core: 0.01 + 1 GB/s in all.
    rates = {"l0 s0": 100, "l0 s1": 1, "s0 c0": 0.01, "s1 c1": 1}
    rates |= {"l1 t0": 100, "l1 t1": 1, "t0 c0": 100, "t1 c1": 1, "a l0": 100, "b l1": 100}
    links = [
        dict(zip("ab", ends.split(), strict=True), rate=f"{rate} GB/s")
        for ends, rate in rates.items()
    ]
    nodes = sorted({name for ends in rates for name in ends.split()})
    topology = {"kind": "graph", "nodes": nodes, "hosts": ["a", "b"], "links": links}
    instance = HEAD | {"topology": topology, "workload": {"training": {"data_size": "1.01 GB"}}}
    assert pl.solve(instance, "as_given").value == pytest.approx(1, rel=1e-3)


def test_a_gap_is_explained_and_only_a_slow_nic_is_named(short_search):
    answer = solve(pl.load(irregular(2, nodes=8)), Run())
    assert answer.objective > 1.01 * answer.certificate.value
    assert "not the forwarding tables" in answer.notes[0]
    assert not solve(pl.load(SIX), Run()).notes
    for rates, expected in (({}, "full rate of the NICs"), ({"b1": "0.5 GB/s"}, "NIC of `b1`")):
        instance = pl.load(SIX | {"topology": SIX["topology"] | {"host_rates": rates}})
        reasons = explain(instance, OrderPlan(hosts=tuple(BEST)), None)
        assert all(expected in reason.message for reason in reasons)


def test_pods_limit_a_three_tier_fabric():
    topology = {"kind": "fat_tree", "pods": 2, "leaves": 4, "spines": 2, "cores_per_spine": 2}
    topology |= {"hosts_per_leaf": 4, "link_rate": "8 GB/s", "nic_rate": "8 GB/s"}
    training = {"expert_group": 16, "expert_size": "15 GB"}
    topology["core_rate"] = "1 GB/s"
    result = pl.solve(HEAD | {"topology": topology, "workload": {"training": training}})
    assert (result.status, result.value) == ("optimal", pytest.approx(8 * 8 / 4))
    assert result.headline.endswith("no order is faster than sorting by leaf.")


@pytest.mark.parametrize("tables", [True, False])
def test_incremental_loads_equal_recomputed_ones(tables):
    cables = pl.load(with_context_ring(irregular(1, tables=tables))).cables
    loads, rng = Loads(cables), np.random.default_rng(0)
    for size in (1, 1, 1, 2, 4, 8):
        these, those = (
            np.array([rng.permutation(20)[: 2 * size] for _ in range(5)])
            .reshape(5, 2, size)
            .transpose(1, 0, 2)
        )
        change, before = loads.changes(these, those), loads.seconds.copy()
        loads.exchange(these[3], those[3])
        own = change.move == 3
        before[change.cell[own]] += change.seconds[own]
        assert loads.seconds == pytest.approx(before, abs=1e-9)
        expected = cables.route_times(cables.routes, loads.order[:16])
        assert loads.seconds.reshape(loads.cell_shape).max(axis=1) == pytest.approx(expected)


@pytest.mark.exhaustive
@pytest.mark.parametrize("seeds", [range(12), pytest.param(range(12, 150), marks=pytest.mark.slow)])
def test_the_counting_bound_is_at_most_the_optimum(seeds):
    for seed in seeds:
        instance = pl.load(draw(np.random.default_rng(seed)))
        assert counting_bound(instance)[1] <= optimum(instance) * (1 + 1e-12), seed


@pytest.fixture
def short_search(monkeypatch):
    """A tenth of the usual effort."""
    monkeypatch.setattr("planner.solvers.rank_placement.cables._EFFORT_PER_NODE", 50_000)
    monkeypatch.setattr("planner.solvers.rank_placement.cables._TRADE_EFFORT", 9_000)


@pytest.mark.exhaustive
def test_search_keeps_pools_and_beats_the_usual_orders(short_search):
    instance = pl.load(irregular(2, nodes=8) | {"limits": {"pools": ["n[0-3],n[12-19]"]}})
    result = pl.solve(instance)
    assert [4 <= int(host[1:]) < 12 for host in result.plan.hosts] == [False] * 4 + [True] * 4
    assert "n3" not in result.plan.hosts, "it has a slow port"
    for method in ("by_leaf", "by_name", "as_given"):
        assert result.value < pl.solve(instance, method).value


def test_batched_loads_equal_recomputed_ones():
    cables, rng = pl.load(with_context_ring(irregular(1))).cables, np.random.default_rng(0)
    orders = np.array([rng.permutation(20) for _ in range(5)])
    expected = np.array([cables.times(order[:16]) for order in orders])
    found = Loads(cables).link_times_of(orders.T).max(axis=0).T
    assert found == pytest.approx(expected)


@pytest.mark.exhaustive
def test_trade_offs_keep_pools_and_report_true_times():
    # The pools alternate, so the spare nodes change their order of pools when sorted by name.
    even = ",".join(f"n{node}" for node in range(0, 20, 2))
    cables = pl.load(irregular(2, nodes=8) | {"limits": {"pools": [even]}}).cables
    job, improvements = cables.allocation, 0
    descent = Descent(cables, job.as_given(), 4, np.random.default_rng(0))
    for is_better in itertools.islice(descent.steps(descent_effort=0, period=10**12), 300):
        if is_better:
            improvements += 1
            assert len(set(descent.best_order)) == 8
            assert (job.pool[descent.best_order] == job.pool[:8]).all()
            assert descent.best_times == pytest.approx(cables.times(descent.best_order))
    assert improvements > 1


@pytest.mark.slow
def test_a_slower_data_phase_is_traded_for_faster_pipeline_phases(tmp_path):
    dumps, site = ROOT / "instances/fabrics", tmp_path / "site.yaml"
    options = [f"tables={dumps / 'site.lfts.xz'}", "workload=training", "problem=rank_placement"]
    words = [word for option in options for word in ("--option", option)]
    done = CliRunner().invoke(
        main, ["import", str(dumps / "site.ibnetdiscover"), *words, "-o", str(site)]
    )
    assert done.exit_code == 0, done.output
    gigabytes = [10.3632, 11.2302, 11.2302, 12.3533, 12.3533, 12.3533, 11.2302, 11.4862]
    training = {"hosts": "gpu[01-32]", "pipeline": 8, "interleaved": True}
    training |= {"data_size": [f"{size} GB" for size in gigabytes]}
    training |= {"pipeline_size": "8.58993 GB", "wraparound_size": "4.29497 GB"}
    result = pl.solve(site, overrides={"workload.training": training})
    # At 50 GB/s: two of the ring's flows share a cable, and both pipeline phases take NIC time.
    assert result.value <= (2 * 11.2302 + 2 * 8.58994) / 50 * (1 + 1e-9)


def test_an_optimal_order_is_kept():
    result = pl.solve(SIX, overrides={"workload.training.hosts": BEST})
    assert list(result.plan.hosts) == BEST
    assert "in the given order" in result.headline


@pytest.mark.exhaustive
def test_a_stopped_search_returns_the_best_usual_order():
    instance, interrupt = pl.load(irregular(0)), threading.Event()
    interrupt.set()
    usual = min(pl.solve(instance, method).value for method in ("by_leaf", "by_name", "as_given"))
    for reason, run in (("interrupt", Run(stop=interrupt)), ("time", Run(Budget(time_limit=0)))):
        answer = solve(instance, run)
        assert (answer.stopped_by, answer.objective) == (reason, usual)


@pytest.mark.parametrize(
    "line", ["{0}\n", "{0}\r\n{0}\r\n", "{0} slots=8  # rack 1\n\n", "{0}:8\n", "{0}*8,", "{0} "]
)
def test_host_files_are_evaluated(line, tmp_path):
    (tmp_path / "hosts").write_text("".join(map(line.format, BEST)))
    assert pl.evaluate(SIX, tmp_path / "hosts").value == 10


@pytest.mark.parametrize(
    ("hosts", "code"),
    [
        (BEST[1:], "order-length"),
        ([*BEST[1:], "x"], "order-unknown"),
        ([*BEST[1:], "a1"], "order-repeated"),
        (BEST[::-1], "order-pool"),
    ],
)
def test_a_wrong_order_is_a_violation(hosts, code):
    result = pl.evaluate(SIX | {"limits": {"pools": ["a[0-1]"]}}, {"kind": "order", "hosts": hosts})
    assert {each.code for each in result.violations} == {code}


def test_a_missing_table_entry_is_an_input_error():
    data = copy.deepcopy(SIX)
    data["topology"]["forwarding"]["next_hop"][4][5] = -1
    with pytest.raises(InputError, match=r"placement-no-path.*`s1` has no entry for `c1`"):
        pl.load(data)
    assert pl.solve(data | {"routing": "adaptive"}).value == pytest.approx(10)


def test_a_leaf_without_uplinks_is_an_input_error():
    failed = [{"leaf": "c", "spine": spine} for spine in ("s0", "s1")]
    with pytest.raises(InputError, match="no path connects `c0` with `a0`"):
        pl.load(SIX, overrides={"topology.failed_links": failed, "routing": "adaptive"})


def test_explain_names_the_flows_on_the_busiest_link():
    told = said(pl.explain(pl.solve(SIX, "by_name")))
    assert "from `b` to `s0` carries `b0` to `a0`, `b1` to `c0`" in told


def test_a_cluster_gives_groups_or_a_fabric_and_pools():
    nics = [{"fabric": "ib", "profile": "NDR", "count": 2}]
    pools = [
        {"name": name, "gpu": gpu, "gpus_per_node": 8, "hosts": f"{name}[1-2]", "nics": nics}
        for name, gpu in (("a", "H100"), ("b", "H200"), ("c", "H100"))
    ]
    data = HEAD | {"workload": SIX["workload"]}
    cabled = pl.load(data | {"cluster": {"pools": pools}})
    assert cabled.limits.pools == (("a1", "a2", "c1", "c2"), ("b1", "b2"))
    assert pl.solve(cabled).status == "optimal"
    groups = {"x": "a[1-2],b1", "y": "b2,c[1-2]"}
    grouped = pl.load(data | {"cluster": {"pools": pools, "groups": groups}})
    assert grouped.allocation.leaves == ["x"] * 3 + ["y"] * 3


@pytest.mark.slow
@pytest.mark.parametrize(
    "dump", ["avakas.ports", "ndr_rails.ibnetdiscover", "qdr_tapered.ibnetdiscover"]
)
def test_real_fabrics_against_an_independent_implementation(dump, tmp_path):
    if not (DATA / dump).exists():
        pytest.skip("public data clusters is not in PLANNER_DATA")
    name, path = dump.partition(".")[0], tmp_path / "site.yaml"
    options = {"workload": "training", "problem": "rank_placement"}
    options["tables"] = str(DATA / f"{name}.lfts.xz")
    words = [word for key, value in options.items() for word in ("--option", f"{key}={value}")]
    done = CliRunner().invoke(
        main, ["import", "ibnetdiscover", str(DATA / dump), *words, "-o", str(path)]
    )
    assert done.exit_code == 0, done.output
    # Only this allocation of avakas lacks the half-rate node, which the reference does not model.
    rows = json.loads((DATA / "placements.json").read_text())["time_over_nic_time"][name]["draw0"]
    hosts = rows.pop("hosts")
    for row, expected in rows.items():
        job, routing = row.split(", ")
        training = (DENSE if job == "dense" else MOE) | {"hosts": hosts}
        instance = pl.load(path, overrides={"workload.training": training, "routing": routing})
        results = {each: pl.solve(instance, each) for each in ("by_name", "by_leaf", "search")}
        found = {key: each.value / each.metrics["nic_time"] for key, each in results.items()}
        assert found["by_name"] == pytest.approx(expected["by_name"], abs=1e-4), row
        assert found["by_leaf"] == pytest.approx(expected["by_leaf"], abs=1e-4), row
        assert found["search"] <= expected["searched"] + 1e-4, row


def with_training(training):
    return SIX | {"workload": {"training": training}}


@repeated("kept", [{}, {"pipeline": 2, "pipeline_size": "1 GB"}], quick=1, in_ci=ALL)
def test_listed_flows_equal_the_phases_that_they_spell_out(kept):
    regular = pl.load(SIX)
    flows = {
        phase.name: [
            {"source": int(source), "target": int(target), "size": f"{size:.0f} B"}
            for source, target, size in zip(phase.source, phase.target, phase.size, strict=True)
        ]
        for phase in regular.allocation.phases
        if phase.name == "data" or not kept
    }
    listed = pl.load(with_training(kept | {"flows": flows}))
    best = pl.solve(regular).objectives[0].value
    assert pl.solve(listed).objectives[0].value == pytest.approx(best)
    assert counting_bound(listed)[1] == pytest.approx(8 + 1 + 1)  # GB at 1 GB/s


@pytest.mark.parametrize(
    ("name", "target", "message"),
    [("x", 6, "from 0 to 5"), ("x", 0, "different positions"), ("data", 1, "another phase")],
)
def test_invalid_listed_flows(name, target, message):
    flows = {name: [{"source": 0, "target": target, "size": "1 GB"}]}
    with pytest.raises(InputError, match=message):
        pl.load(with_training({"data_size": "1 GB", "flows": flows}))


def test_the_saving_is_related_to_the_step(tmp_path):
    path = tmp_path / "job.yaml"
    path.write_text(json.dumps(with_training(SIX["workload"]["training"] | {"step_time": "80 s"})))
    shown = CliRunner().invoke(main, ["solve", str(path), "-o", str(tmp_path / "job.json")])
    # 18 s by leaf, 10 s at best.
    assert "at most 10 % of the predicted 80 s step" in " ".join(shown.output.split())
