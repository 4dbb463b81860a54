"""Cable lists of three tiers become a fat-tree with real names, or a graph with the reason."""

import csv
import itertools
import random
from collections import Counter
from typing import NamedTuple

import pytest
from repeats import ALL, repeated

import planner as pl
from planner.formats.fabrics import fat_tree, importer
from planner.formats.flow_splitting.plans.probes import _working_paths
from planner.models.topologies.fabrics.cabling import compile_cabling

SPINES = {"a": "123", "b": "231", "c": "312"}
"""By pod, the numbers in the names of the spines that share core switches."""


class Cable(NamedTuple):
    a: str
    a_port: str
    b: str
    b_port: str
    rate: str = "400G"


def site(pods="abc", leaves=2, hosts=3, cores=2, lanes=2):
    """Return the cables, with the switches' ports numbered in this order."""
    pairs = []
    for pod, leaf in itertools.product(pods, range(leaves)):
        pairs += [(f"gpu-{pod}{leaf}-{host}", f"tor-{pod}{leaf}") for host in range(hosts)]
        pairs += [(f"tor-{pod}{leaf}", f"agg-{pod}{spine}") for spine in SPINES[pod]]
    for pod, group, core in itertools.product(pods, range(3), range(cores)):
        pairs += [(f"agg-{pod}{SPINES[pod][group]}", f"super-{core}{'zyx'[group]}")] * lanes

    used = Counter()
    cables = []
    for a, b in pairs:
        used.update((a, b))
        port = "eth0" if a.startswith("gpu") else f"swp{used[a]}"
        cables.append(Cable(a, port, b, f"swp{used[b]}"))
    return cables


def without(cables, a, b, count=9):
    missing = [cable for cable in cables if (cable.a, cable.b) == (a, b)][:count]
    assert missing
    return [cable for cable in cables if cable not in missing]


def imported(cables, folder, *, seed=0, kind="cable-csv", workload="ring"):
    """Return the instance of the shuffled cables, of which some are written from the other end."""
    rng = random.Random(seed)
    rows = [(*x[2:4], *x[:2], x.rate) if rng.random() < 0.5 else x for x in cables]
    rng.shuffle(rows)
    options = {"workload": workload} if workload else {}
    if kind == "cable-csv":
        lines = ["device_a,port_a,device_b,port_b,rate", *map(",".join, rows)]
    else:
        lines = ["graph site {", *('"{}":"{}" -- "{}":"{}"'.format(*row) for row in rows), "}"]
        options["rate"] = "400G"

    path = folder / ("site.csv" if kind == "cable-csv" else "site.dot")
    path.write_text("\n".join(lines))
    data = pl.import_(kind, path, options=options)
    if workload is None:  # The file is a cluster description.
        all_to_all = {"collective": {"operation": "all_to_all", "size": "1 GB"}}
        data = {"problem": "flow_splitting", "cluster": data, "workload": all_to_all}
    return pl.load(data)


def links_of(instance):
    cabling = compile_cabling(instance.topology)
    ends = zip(cabling.tail, cabling.head, cabling.rate, strict=True)
    return Counter((cabling.switches[a], cabling.switches[b], rate) for a, b, rate in ends)


DAMAGED = without(site(), "agg-b3", "super-1y", count=1)


@repeated("seed", range(20), quick=3, in_ci=ALL)
def test_the_topology_holds_exactly_the_cables_of_the_sheet(seed, tmp_path):
    rng = random.Random(seed)
    cables = site(pods="abc"[: rng.choice([2, 3])], lanes=rng.choice([1, 2, 3]))
    for cable in rng.sample([x for x in cables if not x.a.startswith("gpu")], seed % 3):
        cables.remove(cable)
    if seed % 2:  # One leaf has no servers, and one of its cables is slow.
        cables = [cable for cable in cables if not cable.a.startswith("gpu-b1")]
        slow = next(cable for cable in cables if cable.a == "tor-b1")
        cables[cables.index(slow)] = slow._replace(rate="100G")

    instance = imported(cables, tmp_path, seed=seed)
    assert instance.topology.kind == "fat_tree"
    expected = Counter()
    for cable in (x for x in cables if not x.a.startswith("gpu")):
        rate = int(cable.rate[:-1]) * 1e9 / 8
        expected.update([(cable.a, cable.b, rate), (cable.b, cable.a, rate)])
    assert links_of(instance) == expected


def test_another_format_and_order_give_the_same_topology(tmp_path):
    sheet = imported(DAMAGED, tmp_path)
    drawing = imported(DAMAGED, tmp_path, seed=1, kind="topology-dot")
    assert (sheet.topology, sheet.workload) == (drawing.topology, drawing.workload)

    (failed,) = sheet.topology.failed_core_links
    assert (sheet.topology.core_parallel_links, failed.links) == (2, 1)
    assert (failed.spine, failed.core) == ("agg-b3", "super-1y")


def test_routes_are_exported_under_the_real_names(tmp_path, monkeypatch):
    monkeypatch.setattr("planner.solvers.flow_splitting.reporting.link_failure.MAX_WORK", 1_000)
    changes = {"workload.routes": "per_target", "workload.collective.placement": "striped"}
    instance = pl.load(imported(DAMAGED, tmp_path), overrides=changes)
    result = pl.solve(instance)
    hosts = list(instance.topology.host_names())
    addresses = tmp_path / "addresses.csv"
    addresses.write_text("".join(f"{host},10.0.0.{n + 1}\n" for n, host in enumerate(hosts)))
    pl.export(result, "frr-policy", tmp_path / "routes.txt", options={"addresses": addresses})

    # Follow each flow through the files, by the ports of the sheet.
    peer = {(x.a, x.a_port): x.b for x in DAMAGED} | {(x.b, x.b_port): x.a for x in DAMAGED}
    pl.export(result, "table", tmp_path / "plan.csv")
    rows = list(csv.DictReader((tmp_path / "plan.csv").read_text().splitlines()))
    assert any(row["path"].count(">") == 4 for row in rows)
    for row in rows:
        *switches, _ = row["path"].split(" > ")
        for switch, planned in itertools.pairwise(switches):
            lines = (tmp_path / f"routes.{switch}.load.conf").read_text().splitlines()
            (line,) = (x for x in lines if x.endswith(f" 10.0.0.{hosts.index(row['to']) + 1}/32"))
            assert peer[switch, line.split()[2].removeprefix("TOPOPLAN-VIA-V4-")] == planned
    assert list(pl.evaluate(instance, tmp_path / "plan.csv").plan.core) == list(result.plan.core)


def test_the_paths_to_probe_have_the_ports_of_the_sheet(tmp_path):
    """One of two parallel cables is missing, so a path's lanes at that core switch can differ."""
    instance = imported(DAMAGED, tmp_path)
    hosts = instance.topology.host_names()
    pair = hosts.position("gpu-a0-0"), hosts.position("gpu-b0-0")
    paths = {tuple(path) for path in _working_paths(instance, [pair])[pair].values()}
    assert len(paths) == 5 * 2 * 2 + 2 * 1

    peer = {(x.a, x.a_port): x.b for x in DAMAGED} | {(x.b, x.b_port): x.a for x in DAMAGED}
    for path in paths:
        assert tuple(map(peer.get, zip(path[:-1:2], path[1::2], strict=True))) == path[2::2]


def slowed(cables):
    return [x._replace(rate="100G") if (x.a, x.b) == ("agg-a1", "super-0z") else x for x in cables]


def cut(cables, *pairs):
    for a, b in pairs:
        cables = without(cables, a, b)
    return cables


IRREGULAR = {
    "the cables to the core switches have different rates": slowed(site()),
    "more cables to a core switch than the usual 2": [
        *site(),
        Cable("agg-a1", "swp90", "super-0z", "swp90"),
    ],
    "different numbers of leaves": [x for x in site() if "tor-c1" not in x],
    "different numbers of core switches": [x for x in site() if "super-1x" not in x],
    "exactly one spine of each pod": [*site(), Cable("agg-a2", "swp90", "super-0z", "swp90")],
    "a spine has no cable to a core switch": [x for x in site() if not x.b.endswith("z")],
    "no spine and no core switch in common": cut(
        site(), ("tor-a0", "agg-a1"), ("tor-a0", "agg-a2"), ("tor-b0", "agg-b1")
    ),
    "65,712 paths": site(pods="ab", cores=1, lanes=148),
    "super-0z and super-1z, both": [*site(), Cable("super-0z", "swp90", "super-1z", "swp90")],
}


@pytest.mark.parametrize("reason", IRREGULAR)
def test_other_cablings_stay_graphs_and_say_why(reason, tmp_path, caplog):
    assert imported(IRREGULAR[reason], tmp_path).topology.kind == "graph"
    assert reason in caplog.text


def test_a_fabric_with_too_few_of_its_links_stays_a_graph(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(fat_tree, "LEAST_LINKED", 1.0)
    assert imported(site(), tmp_path).topology.kind == "fat_tree"
    assert imported(without(site(), "agg-b3", "super-1y"), tmp_path).topology.kind == "graph"
    assert "of its links are cabled" in caplog.text


def test_an_all_to_all_that_cannot_be_listed_stays_a_graph(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(importer, "LISTABLE", 18 * 17)
    assert imported(site(), tmp_path, workload="all_to_all").topology.kind == "fat_tree"

    monkeypatch.setattr(importer, "LISTABLE", 18 * 17 - 1)
    assert imported(site(), tmp_path, workload="ring").topology.kind == "fat_tree"
    assert imported(site(), tmp_path, workload="all_to_all").topology.kind == "graph"
    assert "all pairs of at most 2,000 ranks" in caplog.text


def on_rails(cables):
    """Return the cables with the two leaves of each pod as the rails of its servers."""
    return [
        x._replace(a=x.a[:5] + x.a[6:], a_port=f"eth{x.a[5]}") if x.a.startswith("gpu") else x
        for x in cables
    ]


def test_an_import_without_named_traffic_can_hold_an_all_to_all(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(importer, "LISTABLE", 18 * 17)
    assert imported(site(), tmp_path, workload=None).topology.kind == "fat_tree"

    monkeypatch.setattr(importer, "LISTABLE", 18 * 17 - 1)
    assert imported(on_rails(site()), tmp_path, workload=None).topology.kind == "fat_tree"
    assert imported(site(), tmp_path, workload=None).topology.kind == "graph"
    assert imported(site(), tmp_path, workload="auto").topology.kind == "graph"
    assert "name other traffic in the option `workload`" in caplog.text


def test_servers_whose_ports_are_named_like_a_switch_s_stay_servers(tmp_path):
    cables = [
        x._replace(a_port=x.a_port.replace("eth", "Ethernet1/"))
        for x in on_rails(site(pods="a", cores=0))
    ]
    topology = imported(cables, tmp_path).topology
    assert (topology.kind, len(topology.host_names())) == ("leaf_spine", 6)


@pytest.mark.slow
def test_an_imported_all_to_all_of_4096_nics_solves(tmp_path):
    instance = imported(site(pods="ab", leaves=32, hosts=64), tmp_path, workload="all_to_all")
    # Each NIC sends 16 MB / 4096 to 2,048 NICs of the other pod, over 12 cables of 50 GB/s.
    assert pl.solve(instance).value == pytest.approx(2048**2 * 16e6 / 4096 / (12 * 50e9))


@pytest.mark.parametrize(
    ("changes", "error"),
    [
        ({"real_names": {"pod3/spine0": "agg"}}, "there is no switch `pod3/spine0`"),
        ({"real_names": {"pod0/spine0": "tor-a0"}}, "`tor-a0` is the name of another switch"),
        ({"real_names": {"pod0/spine0": "x", "spine0/core0": "x"}}, "`x` is the name of another"),
        ({"failed_links": [["tor-a0", "agg-b3"]]}, "no link joins `tor-a0` and `agg-b3`"),
        (
            {"failed_core_links": [{"pod": 0, "spine": "agg-b3", "core": 0}]},
            "`agg-b3` is not in pod 0",
        ),
    ],
)
def test_wrong_names_are_refused(changes, error, tmp_path):
    data = imported(site(), tmp_path).data()
    data["topology"] |= changes
    with pytest.raises(pl.InputError, match=error):
        pl.load(data)
