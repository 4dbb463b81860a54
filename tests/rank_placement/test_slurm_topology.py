"""The importer of Slurm's topology and of `sinfo`."""

import json
from collections import Counter

import pytest

from benchmarks.support.driver import DATA
from planner.formats.rank_placement.slurm.switches import read_tree
from planner.formats.recognition import recognise
from planner.formats.registry import import_file
from planner.formats.source import Source
from planner.models.base.errors import InputError
from planner.models.descriptions.cluster import Cluster
from planner.models.descriptions.hostlist import expand_hostlist

TREE = """\
SwitchName=a Nodes=n[01-02]
SwitchName=b Nodes=n[03-04]
SwitchName=c Nodes=n[05-08]
SwitchName=ab Switches=a,b
SwitchName=top Switches=ab,c
"""
SCONTROL = """\
[ada@login ~]$ scontrol show topology
SwitchName=top Level=2 LinkSpeed=1 Nodes=n[01-08] Switches=ab,c
SwitchName=ab Level=1 LinkSpeed=1 Nodes=n[01-04] Switches=a,b
SwitchName=a Level=0 LinkSpeed=1 Nodes=n[01-02]
SwitchName=b Level=0 LinkSpeed=1 Nodes=n[03-04]
SwitchName=c Level=0 LinkSpeed=1 Nodes=n05,n06,n07,n08
"""
TYPED = """\
# Rack 1
  switchname=a NODES=n01,\\
n02 # first
SWITCHNAME = b \\
    nodes="n[03-04]"\tLinkSpeed=9

SwitchName=c Nodes=n[05-06,07,08]
SwitchName=ab Switches=b,a
SwitchName=top Switches=ab,c"""
SINFO = """\
PARTITION AVAIL  TIMELIMIT  NODES  STATE NODELIST
gpu*         up 1-00:00:00      3   idle n[01,03,05]
gpu*         up 1-00:00:00      2   idle n[05-06]
gpu*         up 1-00:00:00      1    mix n02
gpu*         up 1-00:00:00      1  idle* n04
gpu*         up 1-00:00:00      1  idle# n07
debug        up      30:00      2   idle n[01,08]
closed     down   infinite      1   idle n08
empty        up   infinite      0    n/a
"""


@pytest.fixture
def imported(tmp_path):
    def run(text, sinfo=None, **options):
        (tmp_path / "site.txt").write_text(text)
        if sinfo is not None:
            options["sinfo"] = tmp_path / "sinfo.txt"
            options["sinfo"].write_text(sinfo)
        return import_file("slurm-topology", tmp_path / "site.txt", options)

    return run


@pytest.mark.parametrize("text", [TREE, SCONTROL, TYPED, TYPED.replace("\n", "\r\n")])
def test_all_forms_give_the_same_groups(imported, text, tmp_path):
    cluster = imported(text)
    assert cluster["groups"] == {"ab": "n[01-04]", "c": "n[05-08]"}
    assert not Cluster.model_validate(cluster).fabrics
    assert imported(text, level=0)["groups"] == {"a": "n[01-02]", "b": "n[03-04]", "c": "n[05-08]"}
    assert [kind.name for kind in recognise(tmp_path / "site.txt")] == ["slurm-topology"]


def test_the_default_level_divides_the_selected_nodes(imported):
    data = imported(TREE, hosts="n04,n[01-03]", workload="training", data_size="1 GB")
    assert data["topology"] == {"kind": "groups", "groups": {"a": "n[01-02]", "b": "n[03-04]"}}
    assert expand_hostlist(data["workload"]["training"]["hosts"]) == ["n04", "n01", "n02", "n03"]
    assert "compared on 2 groups" in data.header[0]


def test_host_lists_with_several_brackets(imported):
    hosts = imported("SwitchName=s Nodes=r[01-02]-n[1,3]-ib")["groups"]["s"]
    assert expand_hostlist(hosts) == ["r01-n1-ib", "r01-n3-ib", "r02-n1-ib", "r02-n3-ib"]


def test_nodes_under_several_leaves(imported):
    rails = "".join(
        f"SwitchName=u{unit}r{rail} Nodes={nodes}\n"
        for unit, nodes in enumerate(["n[1-2]", "n[3-4]"])
        for rail in range(2)
    )
    spines = "SwitchName=s0 Switches=u[0-1]r0\nSwitchName=s1 Switches=u[0-1]r1\n"
    assert imported(rails + spines)["groups"] == {"u0r0+u0r1": "n[1-2]", "u1r0+u1r1": "n[3-4]"}


def test_separate_trees_get_a_warning(imported, caplog):
    assert len(imported("SwitchName=a Nodes=n1\nSwitchName=b Nodes=n2\n")["groups"]) == 2
    assert "no switch is above all selected nodes" in caplog.text


def test_blocks(imported):
    blocks = [f"BlockName=b{at} Nodes=n[{at + 1},{at + 5}]" for at in range(4)]
    conf = "\n".join([*blocks, "BlockName=spare", "BlockSizes=2,4"])
    # The form of _print_topo_record in Slurm's src/plugins/topology/block/topology_block.c.
    shown = [f"{line} BlockIndex={at} BlockSize=2" for at, line in enumerate(blocks)]
    shown += ["AggregatedBlock=b[0-1] BlockIndex=4 Nodes=n[1-2,5-6] BlockSize=4"]
    shown += ["AggregatedBlock=b[2-3] BlockIndex=5 Nodes=n[3-4,7-8] BlockSize=4"]
    for text in (conf, "\n".join(shown)):
        assert imported(text)["groups"]["b1"] == "n[2,6]"
        assert list(imported(text, level=1)["groups"].values()) == ["n[1-2,5-6]", "n[3-4,7-8]"]


@pytest.mark.parametrize(
    ("text", "line", "words"),
    [
        (TREE + "Include /etc/slurm/more.conf", 6, "`Include` is not followed"),
        (TREE + "SwitchName=a Nodes=n09", 6, "already defined in line 1"),
        (TREE + "BlockName=x Nodes=n09", 6, "both switches and blocks"),
        (TREE + "SwitchName=d Node=n09", 6, "`node` is unexpected"),
        (TREE + "SwitchName=d", 6, "neither `Nodes` nor `Switches`"),
        (TREE + "SwitchName=d Nodes=", 6, "expected a new `Key=value`"),
        (TREE + "SwitchName=d Nodes=n[09-1", 6, "brackets"),
        (TREE + "SwitchName=d Nodes=n09,", 6, "ends with a comma"),
        (TREE + "SwitchName=d Nodes=n09,\\\n", 6, "ends in a continued line"),
        (TREE.replace("=a,b", "=a,b,top"), 4, "cycle: `ab` lists `top` lists `ab`"),
        (SCONTROL.rpartition("SwitchName=c")[0], 2, "`c`, which no line defines"),
        (SCONTROL.removesuffix(",n08\n"), 2, "`n08`, but none of its switches"),
        ("BlockName=a Nodes=n1\nBlockSizes=2,3", 2, "not block sizes"),
        ("\n", None, "no switch or block"),
    ],
)
def test_a_bad_topology_gives_one_error(imported, text, line, words):
    with pytest.raises(InputError) as raised:
        imported(text)
    (finding,) = raised.value.findings
    assert finding.line == line
    assert words in finding.message


@pytest.mark.parametrize(
    "sinfo",
    [
        SINFO,
        SINFO.partition("\n")[2],
        "n01 1 gpu* idle\nn02 1 gpu* mix\nn03 1 gpu* idle\nn05 1 gpu* idle\nn06 1 gpu* idle\n",
        "Sat Dec 26 02:51:10 2026\nPARTITION AVAIL NODES STATE RESERVATION NODELIST\n"
        "gpu up 4 idle n[01,03,05-06]\ngpu up 1 reserved course n02\n",
    ],
)
def test_only_idle_nodes_are_free(imported, sinfo):
    assert imported(TREE, sinfo)["groups"] == {"ab": "n[01,03]", "c": "n[05-06]"}


def test_another_partition(imported):
    assert imported(TREE, SINFO, partition="debug")["pools"][0]["hosts"] == "n[01,08]"


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"sinfo": SINFO, "partition": "closed"}, "is not up"),
        ({"sinfo": SINFO, "partition": "cpu"}, "`gpu` (4 idle)"),
        ({"sinfo": SINFO.replace("n[01,03,05]", "n[01,03]")}, "counts `3` nodes, but lists 2"),
        ({"sinfo": SINFO + "gpu* up 1:00 1 alloc n01"}, "idle in one row and not in another"),
        ({"sinfo": SINFO + "gpu* up 1:00 1 idle"}, "expected the columns"),
        ({"sinfo": SINFO.replace(" n", " m").replace("m/a", "n/a")}, "lacks the idle nodes"),
        ({"sinfo": SINFO, "hosts": "n01"}, "only without `sinfo`"),
        ({"partition": "gpu"}, "only with `sinfo`"),
        ({"hosts": "n09"}, "no server `n09`"),
        ({"level": 3}, "from 0 to 2"),
        ({"workload": "all_to_all"}, "no cables or rates"),
        ({"workload": "training", "problem": "flow_splitting"}, "no cables or rates"),
    ],
)
def test_refused_options(imported, options, words):
    with pytest.raises(InputError) as raised:
        imported(TREE, **options)
    (finding,) = raised.value.findings
    assert words in finding.message + finding.fix


@pytest.mark.skipif(not (DATA / "clusters").is_dir(), reason="set PLANNER_DATA")
def test_public_files():
    folder = DATA / "clusters"
    answers = json.loads((folder / "answers.json").read_text())
    for name in (
        "azure_blocks.conf",
        "azure_tree.conf",
        "topograph_tree.conf",
        "leonardo.topology",
    ):
        tree = read_tree(Source(folder / name))
        by_level = answers[name].get("switches_by_level") or [answers[name]["blocks"]]
        assert Counter(tree.level.values()) == dict(enumerate(by_level))
        assert len(frozenset().union(*tree.below.values())) == answers[name]["nodes"]
    with pytest.raises(InputError, match=r"cycle: .*`ibsw47`"):
        import_file("slurm-topology", folder / "azure_cyclic.conf")
    for partition, states in answers["leonardo.sinfo"].items():
        if "idle" in states:
            options = {"sinfo": folder / "leonardo.sinfo", "partition": partition}
            data = import_file("slurm-topology", folder / "leonardo.topology", options)
            assert len(expand_hostlist(data["pools"][0]["hosts"])) == states["idle"]


def test_placeholders_are_left_out_unless_selected(imported):
    text = "BlockName=a Nodes=n[1-2]\nBlockName=b Nodes=n3,fake001\nBlockName=c Nodes=fake-[2-3]\n"
    cluster = imported(text)
    assert cluster["groups"] == {"a": "n[1-2]", "b": "n3"}
    assert "placeholder nodes `fake001,fake-[2-3]`" in " ".join(cluster.header)
    assert imported(text, hosts="n1,fake001")["groups"] == {"a": "n1", "b": "fake001"}
    job = imported(text, workload="training", pipeline=2)["workload"]["training"]
    assert (job["hosts"], job["nodes"]) == ("n[1-3]", 2)


YAML = """\
---
- cluster_default: true
  flat: true
  topology: none
- topology: ib
  tree:
    switches:
      - {switch: top, children: "ab,c"}
      - {switch: ab, children: [a, b]}
      - {switch: a, nodes: "n[01-02]"}
      - {switch: b, nodes: "n[03-04]"}
      - {switch: c, nodes: "n[05-08]"}
- topology: racks
  block:
    block_sizes: [2, 4]
    blocks:
      - {block: r1, nodes: "n[1,3]"}
      - {block: r2, nodes: "n[2,4]"}
      - {block: r3, nodes: n0}
"""


def test_topology_yaml_equals_topology_conf(imported, tmp_path):
    assert imported(TREE) == imported(YAML)
    assert [kind.name for kind in recognise(tmp_path / "site.txt")] == ["slurm-topology"]
    assert imported(YAML + "  cluster_default: true\n") == imported(YAML, topology="racks")
    with pytest.raises(InputError, match=r"`ib`.*`racks`"):
        imported(YAML, topology="none")
    with pytest.raises(InputError, match=r"switches\[4\].node"):
        imported(YAML.replace("c, nodes", "c, node"))


def test_blocks_of_rack_gpus_are_nvlink_domains(imported):
    racks = {"topology": "racks", "gpu": "GB200", "gpus_per_node": 4}
    cluster = imported(YAML, **racks)
    (pool,) = cluster["pools"]
    assert (pool["hosts"], pool["nodes_per_domain"]) == ("n[1,3,2,4,0]", 2)
    assert [len(cluster["groups"]), *map(len, cluster["further_groups"])] == [3, 2]
    for change in ({"gpu": "H100"}, {"hosts": "n[0-3]"}, {"gpus_per_node": 64}):
        cluster = imported(YAML, **racks | change)
        assert "nodes_per_domain" not in cluster["pools"][0]
        assert "NVLink" in " ".join(cluster.header)
