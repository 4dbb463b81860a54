"""Fabric dumps, forwarding tables and cable sheets, made up for these tests."""

import gzip
import lzma
import re
from pathlib import Path

import numpy as np
import pytest
from click.testing import CliRunner
from repeats import ALL, repeated

import planner as pl
from benchmarks.support.fabrics import Fabric, site, three_tiers
from planner.cli.main import main
from planner.formats.fabrics import table_dump
from planner.models.descriptions.hostlist import expand_hostlist, hostlist

SHIPPED = Path(__file__).parents[3] / "instances" / "fabrics"
RING = {"workload": "ring"}
LANES = {"NDR": "106.25 Gbps", "QDR": "10.0 Gbps", "FDR10": "10.0 Gbps (FDR10)"}


def small(speed="4xNDR"):
    """Return two leaves with one server each, and two cables from each to one spine."""
    fabric = Fabric()
    left, right, spine = map(fabric.switch, ("left", "right", "spine"))
    fabric.adapter("a mlx5_0", left, speed)
    fabric.adapter("b mlx5_0", right, speed)
    for leaf in (left, left, right, right):
        fabric.cable(leaf, spine, speed)
    return fabric


def linkinfo(fabric, *, lines=False):
    text = ""
    for node in fabric.nodes:
        guid = f"{node.port_guid:#018x}"
        if not lines:
            text += f"{f'Switch: {guid}' if node.is_switch else 'CA:'} {node.description}:\n"
        start = f'{guid} "{node.description:>30}"' if lines else "" if node.is_switch else guid
        for port, (peer, peer_port, speed) in node.cables.items():
            width, name = speed.split("x")
            text += (
                f"{start} {node.lid} {port}[  ] ==( {width}X {LANES[name]} Active/  LinkUp)==> "
                f"{f'{peer.port_guid:#018x}' if lines else ''} {peer.lid} {peer_port}[  ] "
                f'"{peer.description}" (Could be 12X )\n'
            )
    return text


def table_text(ports=((1, 3), (2, 1), (2, 3))):
    """Return tables of `small` as `dump_fts` prints them: each switch's ports for a and b."""
    nodes = small().nodes
    text = ""
    for switch, row in zip(nodes, ports, strict=False):
        text += (
            f"Unicast lids [0x0-0x5] of switch DR path slid 0; dlid 0; 0,1 guid {switch.guid:#018x}"
            f" ({switch.description}):\n  Lid  Out   Destination\n       Port     Info \n"
        )
        for host, port in zip(nodes[3:], row, strict=True):
            owner = f"Channel Adapter portguid {host.port_guid:#018x}: '{host.description}'"
            text += f"{host.lid:#06x} {port:03} : ({owner})\n"
        text += "2 valid lids dumped \n"
    return text


FORMS = {
    "blocks": ("ibnetdiscover", Fabric.blocks),
    "ports": ("ibnetdiscover", Fabric.ports),
    "links": ("iblinkinfo", linkinfo),
    "lines": ("iblinkinfo", lambda fabric: linkinfo(fabric, lines=True)),
}


@pytest.fixture
def read(tmp_path):
    def run(text, format="ibnetdiscover", **options):
        for name in {"tables", "hostfile"} & options.keys():
            content = options[name]
            options[name] = tmp_path / name
            options[name].write_bytes(content.encode() if isinstance(content, str) else content)
        (tmp_path / "dump").write_text(text)
        return pl.import_(format, tmp_path / "dump", options)

    return run


def refusal(read, *arguments, **options):
    with pytest.raises(pl.InputError) as caught:
        read(*arguments, **options)
    (finding,) = caught.value.findings
    return finding


def reported(data):
    """Return the count of each finding in the header."""
    found = (re.fullmatch(r"(\S.*): (\d+)", line) for line in data.header)
    return {match[1]: int(match[2]) for match in found if match}


@repeated("form", FORMS, quick=["blocks", "links"], in_ci=ALL)
@pytest.mark.parametrize(("speed", "rate"), [("4xQDR", 32), ("4xFDR10", 40), ("2xNDR", 200)])
def test_every_form_gives_the_same_fabric(read, form, speed, rate):
    format, write = FORMS[form]
    data = read(write(small(speed)), format, tables=table_text(), **RING)
    forwarding = data["topology"].pop("forwarding")
    assert data["topology"] == {
        "kind": "leaf_spine",
        "leaves": ["left", "right"],
        "spines": ["spine"],
        "link_rate": f"{rate} Gbit/s",
        "parallel_links": 2,
        "hosts": {"left": ["a"], "right": ["b"]},
        "nic_rate": f"{rate} Gbit/s",
        "protocol": "ib",
    }
    assert forwarding["next_hop"].tolist() == [[0, 2], [2, 1], [0, 1]]
    assert forwarding["lane"].tolist() == [[0, 1], [0, 0], [1, 0]]
    assert reported(data) == {}


def test_grouping_name_maps_and_messages_are_understood(read):
    text = small().blocks()
    clean = read(text, **RING)["topology"]
    text = text.replace('[1]\t"S', '[1][ext 7]\t"S').replace("4xNDR", "4xNDR s=4 w=2 v=4")
    text = text.replace("\nvendid", "\nChassis 1 (guid 0x1)\n\n# Spine Nodes\nvendid", 1)
    text += "\nNon-Chassis Nodes\nibwarn: [7] mad_rpc: _do_madrpc failed\n[root@head ~]#\n"
    text += "bash-4.4# exit\nhead:~ #\n(base) me@head:~$\n"
    # With `--node-name-map`, only the heading of an adapter keeps the factory text.
    text = text.replace('# "a mlx5_0"\n', '# "MT4129 ConnectX7   Mellanox Technologies"\n')
    assert read("$ ibnetdiscover -g\n" + text, **RING)["topology"] == clean


@repeated("form", FORMS, quick=["ports"], in_ci=ALL)
def test_a_truncated_dump_is_never_read_silently(read, form):
    format, write = FORMS[form]
    text = write(small()).rstrip()
    ends = [match.start() for match in re.finditer("\n", text)]
    for cut in sorted({*ends, *range(1, len(text), 97), len(text) - 1}):
        try:
            warnings = " ".join(reported(read(text[:cut], format, **RING)))
        except pl.InputError as error:
            warnings = None
            lines = [finding.line for finding in error.findings]
        if warnings is None:
            assert len(lines) == 1
            assert 1 <= lines[0] <= text[:cut].count("\n") + 1
        else:
            assert form != "blocks"
            assert "was cut off" in warnings


@pytest.mark.exhaustive
def test_truncated_tables_are_refused(read):
    text = table_text()
    ends = [match.start() for match in re.finditer("\n", text)]
    for cut in sorted({*ends[:-2], *range(1, ends[-3], 61)}):
        assert refusal(read, small().ports(), tables=text[:cut]).line


@pytest.mark.parametrize(
    ("old", "new", "line", "words"),
    [
        ("4x NDR", "4x ???", 1, "not a link width and speed"),
        ("4x NDR", "4x HDR", 11, "4xNDR here, and 4xHDR in line 1"),
        ("SW     3  1", "SW     3  2", 3, "but line 2 cables"),
    ],
)
def test_an_inconsistent_dump_is_refused(read, old, new, line, words):
    finding = refusal(read, small().ports().replace(old, new, 1))
    assert finding.line == line
    assert words in finding.message


@pytest.mark.parametrize(
    ("old", "new", "line", "words"),
    [
        ("0x0200000000000041", "0x0200000000000099", 4, "LID 4 belongs to the port"),
        ("guid 0x0200000000000020", "guid 0x0200000000000777", 7, "no switch with the GUID"),
        ("0x0005 003", "0x0005 010", 5, "to port 10"),
        ("2 valid", "3 valid", 6, "2 entries, not 3"),
    ],
)
def test_tables_that_do_not_match_the_dump_are_refused(read, old, new, line, words):
    finding = refusal(read, small().blocks(), tables=table_text().replace(old, new))
    assert (Path(finding.file).name, finding.line) == ("tables", line)
    assert words in finding.message


@pytest.mark.parametrize("spine", [(2, 255), (2, 1)], ids=["no entry", "loop"])
def test_pairs_without_a_route_are_counted(read, spine):
    data = read(small().blocks(), tables=table_text([(1, 3), (2, 1), spine]))
    assert reported(data) == {"Pairs of end ports without a route": 1}


def test_further_lids_of_a_port_are_reported(read):
    extra = "0x0006 002 : (path #2 out of 2: portguid 0x0200000000000051)\n3 valid"
    data = read(small().blocks(), tables=table_text().replace("2 valid", extra))
    assert data["fabrics"]["ib"]["forwarding"]["lane"][0].tolist() == [0, 1]
    assert "the base LID is used: 1" in " ".join(data.header)


@pytest.mark.parametrize("pack", [gzip.compress, lambda content: lzma.compress(content, preset=0)])
def test_compressed_tables_have_a_size_limit(read, pack, monkeypatch):
    packed = pack(table_text().encode())
    assert pl.load(read(small().blocks(), tables=packed, **RING)).topology.forwarding
    assert refusal(read, small().blocks(), tables=packed[:-20]).code == "import-encoding"
    monkeypatch.setattr(table_dump, "LARGEST_TABLES", 500)
    assert refusal(read, small().blocks(), tables=packed).code == "import-size"


@pytest.mark.exhaustive
def test_the_shipped_dump_has_its_faults_reported(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for command in (
        "examples fabrics/site",
        "import site.ibnetdiscover --option tables=site.lfts.xz --set name=ours -o site.yaml",
        "check site.yaml",
    ):
        assert CliRunner().invoke(main, command.split()).exit_code == 0
    assert (SHIPPED / "site.ibnetdiscover").read_text().endswith(site().blocks())
    cluster = pl.Cluster.load("site.yaml")
    assert (cluster.name, cluster.gpus) == ("ours", 256)
    assert reported(pl.import_("site.ibnetdiscover", options={"tables": "site.lfts.xz"})) == {
        "Cables missing from the regular pattern": 1,
        "Leaves short of uplinks": 1,
        "Cables between switches slower than the usual 400 Gbit/s": 1,
        "Servers with 1 of the usual 4 ports": 2,
        "Ports on the leaf of another rail": 2,
    }


def test_non_compute_ports_are_left_out_of_the_pool_and_reported(read):
    fabric = small()
    left, _, spine = fabric.nodes[:3]
    for text in ("MT4129 ConnectX7   Mellanox Technologies", "localhost HCA-1", "ubuntu mlx5_0"):
        fabric.adapter(text, left)
        fabric.adapter(text, left)
    fabric.adapter("Mellanox Technologies Aggregation Node", spine)
    fabric.adapter("login1 mlx5_0", left, "1xNDR")
    fabric.cable(spine, spine)
    fabric.adapter("c mlx5_0", fabric.switch("left"))
    data = read(fabric.blocks())
    assert data["pools"][0]["hosts"] == "c,a,b"
    assert "login1" in data.comments["pools"]
    assert {"left-000010", "left-0000e0", "right"} < set(data["fabrics"]["ib"]["nodes"])
    assert len(data["fabrics"]["ib"]["hosts"]) == 10
    assert reported(data) == {
        "Parts that are not connected to each other": 2,
        "End ports slower than the usual 400 Gbit/s": 1,
        "Links narrower than 4x, which is normal only for split cables": 1,
        "Ports without a unique server name, kept as hosts `port-GUID`": 6,
        "Loopback cables, left out": 1,
    }


def on_one_leaf(named, unnamed):
    """Return a dump with so many ports for each named server, and so many ports without a name."""
    fabric = Fabric()
    leaf = fabric.switch("leaf")
    for server, ports in named.items():
        for port in range(ports):
            fabric.adapter(f"{server} mlx5_{port}", leaf)
    for _ in range(unnamed):
        fabric.adapter("localhost HCA-1", leaf)
    return fabric.blocks()


@pytest.mark.parametrize(
    ("named", "unnamed", "words"),
    [
        ({"gpu1": 4, "gpu2": 4}, 8, "8 of 16 ports, and `gpu1` has 4 ports"),
        ({"gpu1": 4}, 3, "3 of 7 ports, and `gpu1` has 4 ports"),
        ({"node1": 1, "storage1": 1}, 4, "4 of 6 ports, and `storage1` is named like"),
    ],
)
def test_a_collective_is_refused_if_unnamed_ports_hide_the_gpu_nodes(read, named, unnamed, words):
    with pytest.raises(pl.InputError, match=words) as refusal:
        read(on_one_leaf(named, unnamed), **RING)
    assert "--node-name-map" in refusal.value.findings[0].fix


@pytest.mark.parametrize(
    ("named", "unnamed", "options", "ranks"),
    [
        ({}, 4, {}, 4),
        ({"node1": 1}, 4, {}, 5),
        ({"gpu1": 4}, 0, {}, 4),
        ({"gpu1": 4, "gpu2": 4}, 7, {}, 8),
        ({"gpu1": 4, "gpu2": 4}, 8, {"hosts": "gpu[1-2]"}, 8),
    ],
)
def test_a_collective_runs_on_the_ports_that_can_be_told_apart(
    read, named, unnamed, options, ranks
):
    data = read(on_one_leaf(named, unnamed), **RING, **options)
    listed = data["workload"]["collective"].get("ranks")
    every_port = sum(named.values()) + unnamed
    assert (len(listed) if listed else every_port) == ranks


def test_three_tiers_are_checked_pod_by_pod(read):
    fabric = three_tiers(64, radix=8, rails=2)
    assert reported(read(fabric.blocks())) == {}
    for name in ("leaf3:", "core1-1:"):
        node = next(node for node in fabric.nodes if name in node.description)
        peer, port, _ = node.cables.popitem()[1]
        del peer.cables[port]
    data = read(fabric.blocks(), **RING)
    tree = pl.load(data).topology
    assert (len(tree.failed_links), len(tree.failed_core_links)) == (1, 1)
    assert list(reported(data).values()) == [2, 1]


def test_a_leaf_without_servers_is_still_a_leaf(read):
    fabric = small()
    fabric.cable(fabric.switch("spare"), fabric.nodes[2])
    assert pl.load(read(fabric.blocks(), **RING)).topology.leaves == ("left", "right", "spare")


def test_a_slow_server_sets_the_time_and_gets_its_own_pool(read):
    fabric = small()
    fabric.adapter("c mlx5_0", fabric.nodes[0], "4xEDR")
    result = pl.solve(read(fabric.blocks(), workload="all_to_all", size="3 MB"))
    assert result.objective.value == pytest.approx(2e6 * 8 / 100e9)
    assert [pool["hosts"] for pool in read(fabric.blocks())["pools"]] == ["a,b", "c"]


def test_options_select_servers_and_ports(read):
    text = site().ports()
    data = read(text, hosts="GPU[03,01].site.org", exclude="mlx5_3,mlx5_1", **RING)
    ranks = [f"GPU0{server}.site.org/{port}" for server in (3, 1) for port in (0, 1)]
    assert pl.load(data).workload.collective.ranks == tuple(ranks)
    job = {"problem": "rank_placement", "pipeline": 2, "data_size": "1 GB"}
    data = read(text, hostfile="gpu09 slots=8\ngpu02\ngpu02\ngpu[30-31]\n", **job)
    assert pl.load(data).workload.training.hosts == ("gpu09", "gpu02", "gpu30", "gpu31")


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"hosts": "a,n[1-2]"}, "no server `n[1-2]`"),
        ({"hosts": "a,A"}, "listed twice"),
        ({"exclude": "mlx5"}, "matches nothing"),
        ({"pipeline": 2}, "only with `workload=training`"),
        ({"workload": "training", "pipeline": 3}, "3 equal stages"),
        ({"workload": "training", "expert_group": 2}, "traffic is missing"),
        ({"workload": "ring", "gpu": "H100"}, "only without `workload`"),
        ({"gpu": "Z9"}, "Z9"),
    ],
)
def test_options_that_cannot_apply_are_refused(read, options, words):
    assert words in refusal(read, small().ports(), **options).message


def test_host_lists_keep_order_and_padding():
    random = np.random.default_rng(0)
    names = [f"r1n{n:0{width}}{end}" for end in ("", "-ib") for width in (1, 3) for n in range(12)]
    for _ in range(50):
        chosen = [name for name in dict.fromkeys(names) if random.random() < 0.7] + ["login"]
        assert expand_hostlist(hostlist(chosen)) == chosen
    assert hostlist(["n08", "n09", "n10", "n01"]) == "n[08-10,01]"


SHEET = "gpu1,p0,x,e1,{0}\ngpu1,p1,y,e1,{0}\ngpu2,p0,x,e2,{0}\nx,e3,y,e3,{0}\ny,e3,x,e3,{0}\n"


@pytest.mark.parametrize(
    ("header", "cell", "options"),
    [
        ("StartDevice,StartPort,EndDevice,EndPort,BandWidth", "400000", {}),
        ("Device A,Port A,Device B,Port B,Speed (Gbps)", "400", {}),
        ("from,from port,to,to port,rate", "400G", {}),
        ("from,from port,to,to port,rate", "", {"rate": "400G"}),
        ("from,port a,to,port b,R", "50", {"rate_column": "R", "rate_unit": "GB/s"}),
    ],
)
def test_each_sheet_layout_gives_the_same_links_servers_and_rate(read, header, cell, options):
    data = read(f"{header}\n{SHEET.format(cell)}", "cable-csv", switches="x,y", **options, **RING)
    topology = pl.load(data).topology
    assert (topology.link_rate, topology.servers) == (50e9, {"gpu1": ("gpu1/0", "gpu1/1")})
    pairs = [(link.a, link.b) for link in topology.links]
    assert pairs == [("x", "y"), ("gpu1/0", "x"), ("gpu1/1", "y"), ("gpu2", "x")]


def test_a_sheet_reports_guessed_switches_and_refuses_missing_units_and_reused_ports(read):
    sheet = "from,from port,to,to port,rate\n" + SHEET.replace("x", "tor1").replace("y", "tor2")
    assert "switches` corrects: 2   tor1   tor2" in " ".join(
        read(sheet.format("1G"), "cable-csv").header
    )
    assert "no unit" in refusal(read, sheet.format("400"), "cable-csv").message
    assert refusal(read, sheet.format("1G") + "gpu3,p0,tor1,e1,1G\n", "cable-csv").line == 7
