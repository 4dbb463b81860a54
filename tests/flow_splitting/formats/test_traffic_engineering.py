"""Networks with demands: REPETITA and SNDlib."""

from pathlib import Path

import pytest

import planner as pl
from planner.formats import import_file
from planner.loading import load_document
from planner.models.base.errors import InputError

INSTANCES = Path(__file__).resolve().parents[3] / "instances" / "flow_splitting"
GRAPH = """NODES 3
label x y
0_New_York -74.0 40.7
1_Chicago -87.6 41.8
2_Denver -104.9 39.7

EDGES 4
label src dest weight bw delay
edge_0 0 1 10 1000 1913
edge_1 1 0 10 1000 1913
edge_2 1 2 10 400 900
edge_3 0 2 10 100 900
"""
DEMANDS = """DEMANDS 3
label src dest bw
demand_0 0 2 250
demand_1 1 0 500
demand_2 1 1 7
"""
XML = """<?xml version="1.0" encoding="ISO-8859-1"?>
<network xmlns="http://sndlib.zib.de/network" version="1.0">
 <networkStructure>
  <nodes><node id="A"/><node id="B"/><node id="C"/></nodes>
  <links>
   <link id="L1"><source>A</source><target>B</target>
    <preInstalledModule><capacity>40.0</capacity><cost>1</cost></preInstalledModule>
    <additionalModules><addModule><capacity>9</capacity><cost>1</cost></addModule></additionalModules>
   </link>
   <link id="L2"><source>B</source><target>C</target></link>
  </links>
 </networkStructure>
 <demands>
  <demand id="D1"><source>A</source><target>B</target><routingUnit>2</routingUnit>
   <demandValue>5.0</demandValue></demand>
  <demand id="D2"><source>C</source><target>B</target><demandValue>3.0</demandValue></demand>
 </demands>
</network>
"""
NATIVE = """?SNDlib native format; type: network; version: 1.0
# a comment
META (
 unit = MBITPERSEC
)
NODES (
  A ( 1.00 2.00 )
  B (-1.00 -2.0 )
  C
)
LINKS (
  L1 ( A B ) 40.00 1.00 0.00 0.00 ( 9.0 1 )
  L2 ( B C ) 0.00 0.00 0.00 0.00 ( )
)
DEMANDS (
  D1 ( A B ) 2 5.00 UNLIMITED
  D2 ( C B ) 1 3.00 UNLIMITED
)
ADMISSIBLE_PATHS ( )
"""


@pytest.fixture
def read(tmp_path):
    """Return a function that writes files and imports the first of them."""

    def run(format, files, **options):
        for name, text in files.items():
            (tmp_path / name).write_text(text)
        return import_file(format, tmp_path / next(iter(files)), options)

    return run


def test_repetita_imports_arc_capacities_and_the_first_demand_file(read):
    files = {"Ring.graph": GRAPH, "Ring.0001.demands": "", "Ring.0000.demands": DEMANDS}
    data = read("repetita", files)
    assert data["topology"]["arcs"][2] == {"from": "1_Chicago", "to": "2_Denver", "rate": 400}
    assert "Ring.0000.demands" in data["source"]
    assert "There are 2 demand files" in " ".join(data.header)
    view = pl.load(dict(data)).view
    assert view.network.rate.tolist() == [1000, 1000, 400, 100]
    assert len(view.steps[0].traffic) == 2


def test_sndlib_xml_and_native_files_give_the_same_demands_and_capacities(read):
    """Demands are value times routing unit; capacities are 1 unless the installed are asked for."""
    for name, text in (("net.xml", XML), ("net.txt", NATIVE)):
        data = read("sndlib", {name: text})
        assert data["workload"]["demands"]["pairs"] == [
            {"from": "A", "to": "B", "size": 10},
            {"from": "C", "to": "B", "size": 3},
        ]
        assert data["topology"]["link_rate"] == 1
        assert "installed capacities of 1 of 2 links" in " ".join(data.header)
        data = read("sndlib", {name: text}, capacity="installed")
        assert data["topology"]["links"] == [{"a": "A", "b": "B", "rate": 40}]


def test_sndlib_with_the_demands_of_another_file(read, tmp_path):
    """Measured matrices of SNDlib come without links; a link may lead one way only."""
    hour = f"{NATIVE.partition('LINKS')[0]}DEMANDS (\n D1 ( A C ) 1 0.25 UNLIMITED\n)\n"
    files = {"net.txt": NATIVE, "hour.txt": hour}
    data = read("sndlib", files, demands=str(tmp_path / "hour.txt"), directed="true")
    assert data["workload"]["demands"]["pairs"] == [{"from": "A", "to": "C", "size": 0.25}]
    assert data["topology"]["arcs"] == [{"from": "A", "to": "B"}, {"from": "B", "to": "C"}]


@pytest.mark.exhaustive
def test_a_network_of_sndlib_has_its_known_optimum(read):
    """nobel-us in SNDlib's format has the same optimum as the shipped instance."""
    ours = load_document(INSTANCES / "sndlib_nobel_us.yaml").data
    nodes = "".join(f'<node id="{name}"/>' for name in ours["topology"]["nodes"])
    links = "".join(
        f'<link id="{k}"><source>{link["a"]}</source><target>{link["b"]}</target></link>'
        for k, link in enumerate(ours["topology"]["links"])
    )
    demands = "".join(
        f'<demand id="{k}"><source>{pair["from"]}</source><target>{pair["to"]}</target>'
        f"<demandValue>{pair['size']}</demandValue></demand>"
        for k, pair in enumerate(ours["workload"]["demands"]["pairs"])
    )
    text = f"<network>{nodes}{links}<demands>{demands}</demands></network>"
    assert pl.solve(dict(read("sndlib", {"x.xml": text}))).value == pytest.approx(484, rel=1e-6)


@pytest.mark.parametrize(
    ("format", "change", "code"),
    [
        ("repetita", ("EDGES 4", "EDGES 5"), "import-count"),
        ("repetita", ("edge_0 0 1", "edge_0 0 3"), "import-reference"),
        ("repetita", ("10 400 900", "10 many 900"), "import-syntax"),
        ("repetita", ("edge_0 0 1 10 1000 1913", "edge_0 0 1"), "import-syntax"),
        ("repetita", (GRAPH, ""), "import-syntax"),
        ("sndlib", ("<target>C", "<target>X"), "import-reference"),
        ("sndlib", ("5.0<", "five<"), "import-syntax"),
        ("sndlib", ('id="B"/>', 'id="A"/>'), "import-syntax"),
        ("sndlib", (XML, "NODES (\nA\n"), "import-syntax"),
    ],
)
def test_broken_files_are_refused(read, format, change, code):
    text = GRAPH if format == "repetita" else XML
    with pytest.raises(InputError) as caught:
        read(format, {"net.graph": text.replace(*change), "net.demands": DEMANDS})
    assert code in {finding.code for finding in caught.value.findings}


def test_a_graph_without_demands_needs_the_option_uniform(read):
    with pytest.raises(InputError) as caught:
        read("repetita", {"net.graph": GRAPH})
    assert caught.value.findings[0].code == "import-missing"
    data = read("repetita", {"net.graph": GRAPH}, uniform=3)
    assert data["workload"]["demands"] == {"uniform": 3}


@pytest.mark.parametrize(("weight", "warns"), [(10, False), (35, True)])
def test_repetita_warns_if_its_weights_are_not_hop_counts(read, caplog, weight, warns):
    graph = GRAPH.replace("0 2 10", f"0 2 {weight}")
    read("repetita", {"Ring.graph": graph, "Ring.demands": DEMANDS})
    assert ("IGP weights are ignored" in caplog.text) == warns


@pytest.mark.parametrize(
    ("ends", "options", "warns"),
    [
        ("C B", {}, True),
        ("B A", {}, False),
        ("C B", {"uniform": "1"}, False),
        ("B C", {"directed": "true"}, False),
    ],
)
def test_a_triangular_matrix_is_said_to_be_routed_one_way(read, caplog, ends, options, warns):
    read("sndlib", {"net.txt": NATIVE.replace("D2 ( C B )", f"D2 ( {ends} )")}, **options)
    assert ("routed one way" in caplog.text) == warns
