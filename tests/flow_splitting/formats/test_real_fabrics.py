"""Dumps of real clusters against the counts of an independent parser (`clusters/answers.json`)."""

import json
import re
from collections import Counter
from pathlib import Path

import numpy as np
import pytest

import planner as pl
from benchmarks.support.driver import DATA
from planner.formats.fabrics.table_dump import PackedSource, parse_tables
from planner.models.topologies.fabrics.cabling import compile_cabling
from planner.models.topologies.fabrics.table_paths import table_paths

FOLDER = DATA / "clusters"
DUMPS = ["ndr_rails.ibnetdiscover", "qdr_tapered.ibnetdiscover", "avakas.ports", "plafrim.ports"]

pytestmark = pytest.mark.skipif(not FOLDER.is_dir(), reason="set PLANNER_DATA to the public data")


def answer(name):
    return json.loads((FOLDER / "answers.json").read_text())[name]


def imported(name, **options):
    return pl.import_(FOLDER / name, options={"workload": "all_to_all", **options})


def among_all_ports(name, **workload):
    """The reference's all-to-all: 1 MB between any two ports, also of storage or of one server."""
    size = f"{answer(name)['end_ports']} MB"
    collective = {"operation": "all_to_all", "size": size, "per_nic": False}
    data = imported(name)
    data["topology"].pop("rails", None)  # The reference has no PXN.
    return {**data, "workload": {"collective": collective, **workload}}


def tally(values):
    return {str(value): count for value, count in Counter(values).items()}


@pytest.mark.parametrize("name", [*DUMPS, "loopback.ibnetdiscover", "excerpt.ports"])
def test_imported_counts_match_the_independent_parser(name):
    data = imported(name)
    header = "\n".join(data.header)
    cabling = compile_cabling(pl.load(data).topology)

    def count(pattern, default=0):
        match = re.search(pattern, header)
        return int(match[1]) if match else default

    def speeds(after):
        listed = re.search(after + r" \((.*?)\)", header)[1]
        return {speed: int(number) for number, speed in re.findall(r"(\d+) at (\w+)", listed)}

    named = [ports for server, ports in cabling.servers.items() if not server.startswith("port-")]
    rates = {}
    for tail, head, rate in zip(cabling.tail, cabling.head, cabling.rate, strict=True):
        if tail < head:
            rates.setdefault((tail, head), []).append(rate)
    attached = np.bincount(cabling.host_switch, minlength=len(cabling.switches))
    on_spines = count(r"End ports on spines: (\d+)")
    leaves = np.flatnonzero(attached > on_spines)
    found = {
        "switches": len(cabling.switches),
        "switches_with_end_ports": np.count_nonzero(attached),
        "components": count(r"not connected to each other: (\d+)", 1),
        "end_ports": len(cabling.hosts),
        "aggregation_nodes": count(r"(\d+) aggregation nodes"),
        "unnamed_end_ports": count(r"without a unique server name.*: (\d+)"),
        "named_hosts": len(named),
        "hosts_by_ports": tally(map(len, named)),
        "end_port_links": speeds("end ports"),
        "switch_cables": speeds("between them"),
        "loopback_cables": count(r"Loopback.*: (\d+)"),
        "switch_pairs_by_cables": tally(map(len, rates.values())),
        "pairs_with_unequal_cables": sum(len(set(each)) > 1 for each in rates.values()),
        "end_ports_slower_than_most": count(r"End ports slower.*: (\d+)"),
        "links_narrower_than_4x": count(r"narrower.*: (\d+)"),
        "leaves": len(leaves),
        "spines": len(cabling.switches) - len(leaves),
        "end_ports_on_spines": on_spines,
        "missing_cables": count(r"Cables missing.*: (\d+)"),
        "leaves_by_uplinks": tally(np.bincount(cabling.tail)[leaves[leaves <= cabling.tail.max()]]),
    }
    expected = answer(name)
    expected.pop("all_to_all_ms", None)
    assert {key: found[key] for key in expected} == expected
    assert found["missing_cables"] == expected.get("missing_cables", 0)
    assert ("excerpt" in header) == (name == "excerpt.ports")


def test_the_faults_of_ndr_rails_are_named():
    header = "\n".join(imported(DUMPS[0]).header)
    assert "Leaves short of uplinks: 12" in header
    assert "Servers with 3 of the usual 4 ports: 10" in header
    assert re.findall(r"`(.*)` of rail", header) == [f"b08-p1-dgx-08-c01 HCA-{n}" for n in (5, 6)]


@pytest.mark.parametrize("name", ["qdr_tapered.iblinkinfo", "qdr_tapered.lines.iblinkinfo"])
def test_iblinkinfo_gives_the_same_topology(name):
    topology = imported(name)["topology"]
    assert topology == imported(answer(name)["same_as"])["topology"]
    assert 2 * len(topology["links"]) == answer(name)["ports_up"]


def test_a_real_cable_sheet_has_the_expected_rows_devices_and_rates():
    data = imported("sonic_lab.csv")
    header = "\n".join(data.header)
    topology = pl.load(data).topology
    loops = int(re.search(r"Loopback.*: (\d+)", header)[1])
    rates = tally(round((link.rate or topology.link_rate) * 8e-6) for link in topology.links)
    rates["10000"] += loops
    assert {
        "rows": len(topology.links) + loops,
        "devices": len({node.partition("/")[0] for node in topology.nodes}),
        "rows_by_mbit_s": rates,
    } == answer("sonic_lab.csv")


@pytest.mark.slow
@pytest.mark.parametrize("name", DUMPS)
def test_forwarding_tables_have_the_expected_entries_and_all_to_all_time(name):
    tables = f"{Path(name).stem}.lfts.xz"
    expected = answer(tables)
    topology = pl.load(imported(name, tables=FOLDER / tables)).topology
    cabling = compile_cabling(topology)
    source, target = np.nonzero(~np.eye(len(cabling.hosts), dtype=bool))
    # It raises an error if a pair has no route.
    links = table_paths(cabling, topology.forwarding, cabling.host_switch[source], target)
    flows = np.bincount(links[links >= 0], minlength=len(cabling.rate))
    assert len(topology.forwarding.switches) == expected["switches"]
    assert (flows * 1e9 / cabling.rate).max() == pytest.approx(expected["all_to_all_cables_ms"])
    read = parse_tables(PackedSource(FOLDER / tables), {})
    assert sum(len(table.port_by_lid) for table in read) == expected["entries"]


@pytest.mark.slow
@pytest.mark.parametrize("name", [*DUMPS, "loopback.ibnetdiscover"])
def test_an_all_to_all_reaches_the_reference_optimum(name):
    expected = answer(name)
    result = pl.solve(among_all_ports(name))
    assert result.status == "optimal"
    assert result.objective.value * 1e3 == pytest.approx(expected["all_to_all_ms"]["time"])


@pytest.mark.slow
def test_pinned_flows_reach_the_splittable_optimum():
    result = pl.solve(among_all_ports("plafrim.ports", splitting="whole"))
    expected = answer("plafrim.ports")["all_to_all_ms"]["time"]
    assert result.objective.value * 1e3 == pytest.approx(expected)
