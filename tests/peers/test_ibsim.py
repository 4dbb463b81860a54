"""Imported fabrics and tables against OpenSM and the InfiniBand tools, on the simulator ibsim."""

import itertools
import re

import numpy as np
import pytest

import planner as pl
from benchmarks.support.driver import DATA
from benchmarks.support.fabrics import simulated, simulator_library, site, three_tiers
from planner.models.topologies.fabrics.cabling import compile_cabling
from planner.models.topologies.fabrics.table_paths import table_paths

NDR_RAILS = DATA / "clusters" / "ndr_rails.ibnetdiscover"
DUMPS = {
    "site": lambda: site().blocks(),
    "three tiers": lambda: three_tiers(32, radix=8, rails=2).blocks(),
    "ndr_rails": NDR_RAILS.read_text,
}
PATHS = 40
"""Random pairs of ports that are traced."""

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(simulator_library() is None, reason="needs opensm and ibsim"),
]


def topology_of(folder, dump, tables=None):
    (folder / "dump").write_text(dump)
    options = {"workload": "ring"}
    if tables is not None:
        options["tables"] = folder / "tables"
        options["tables"].write_text(tables)
    return pl.load(pl.import_(folder / "dump", options=options)).topology


def traced(output, parallel):
    """Return the next switch and the parallel cable of each hop between switches."""
    hops = re.findall(r'^\[(\d+)\] -> switch port \{0x(\w+)\}\[\d+\].*"MF0;(.*):', output, re.M)
    return [
        (name, sorted(parallel[previous, guid]).index(int(port)))
        for (_, previous, _), (port, guid, name) in itertools.pairwise(hops)
    ]


@pytest.mark.parametrize(
    ("name", "engine", "flags"),
    [
        *(("site", engine, ()) for engine in ("minhop", "updn", "dfsssp")),
        ("site", "updn", ("--lmc", "1", "--reassign_lids")),
        *(("three tiers", engine, ()) for engine in ("minhop", "sssp")),
        ("ndr_rails", "updn", ()),
    ],
)
def test_paths_equal_ibtracert(name, engine, flags, tmp_path):
    if name == "ndr_rails" and not NDR_RAILS.is_file():
        pytest.skip("set PLANNER_DATA to the public data")
    with simulated(DUMPS[name](), tmp_path, engine, *flags) as run:
        ports = run("ibnetdiscover", "-p")
        topology = topology_of(tmp_path, ports, run("dump_fts"))
        cabling = compile_cabling(topology)
        parallel = {}
        for port, near, far in re.findall(r"(?m)^SW +\d+ +(\d+) 0x(\w+).* - SW .*?0x(\w+)", ports):
            parallel.setdefault((near, far), []).append(int(port))
        adapters = sorted(
            re.findall(r"(?m)^CA +(\d+) .*\( '(\S+) (mlx5_\d|HCA-\d)' - ", ports),
            key=lambda row: row[1:],
        )
        lids = {}
        for lid, server, _ in adapters:
            lids.setdefault(server, []).append(lid)
        lid_of = {
            host: lid
            for server, hosts in cabling.servers.items()
            for host, lid in zip(hosts, lids.get(server, ()), strict=False)
        }
        pairs = np.random.default_rng(0).choice(list(lid_of), (PATHS, 2))
        source, target = pairs.T
        paths = table_paths(cabling, topology.forwarding, cabling.host_switch[source], target)
        assert (paths >= 0).any(axis=1).sum() > PATHS / 2
        for (start, end), links in zip(pairs, paths, strict=True):
            ours = [(cabling.switches[cabling.head[k]], cabling.lane[k]) for k in links[links >= 0]]
            assert ours == traced(run("ibtracert", lid_of[start], lid_of[end]), parallel)


def test_every_program_and_form_gives_the_same_topology(tmp_path):
    fabric = site()
    with simulated(fabric.blocks(), tmp_path, "updn") as run:
        expected = topology_of(
            tmp_path, (tmp_path / "net").read_text(), (tmp_path / "opensm-lfts.dump").read_text()
        )
        routes = "".join(run("ibroute", str(node.lid)) for node in fabric.nodes if node.is_switch)
        for dump, tables in (
            (run("ibnetdiscover"), routes),
            (run("ibnetdiscover", "-p"), run("dump_fts")),
            (run("ibnetdiscover", "-g", "--full"), run("dump_fts", "-n")),
            (run("iblinkinfo"), run("dump_fts", "-a")),
            (run("iblinkinfo", "-l"), routes),
            (run("iblinkinfo", "--switches-only"), routes),
        ):
            assert topology_of(tmp_path, dump, tables) == expected
        storage = next(node for node in fabric.nodes if node.description.startswith("storage01"))
        (tmp_path / "names").write_text(f'{storage.guid:#x} "disk HCA-1"\n')
        renamed = topology_of(tmp_path, run("ibnetdiscover", "--node-name-map", "names"))
        assert "disk" in renamed.hosts["leaf1"]
