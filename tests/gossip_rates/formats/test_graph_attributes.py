"""Attributes of nodes and links as yEd, Gephi, networkx and the Topology Zoo write them."""

import json

import pytest

import planner as pl
from planner.formats import import_file
from planner.formats.graphs.figures import FigureError, figures
from planner.models.base.errors import InputError

KEYS = """
  <key id="k0" for="edge" attr.name="cost"><default>5</default></key>
  <key id="k1" for="node" attr.name="cost"><default>7</default></key>
  <key id="k2" for="graph" attr.name="weight"><default>9</default></key>
  <key id="k3" for="all" attr.name="delay (us)"><default>30</default></key>
  <key id="k4" for="node" yfiles.type="nodegraphics"/>
"""
DRAWN = '<data key="k4"><y:ShapeNode><y:Fill/><y:NodeLabel>{}</y:NodeLabel></y:ShapeNode></data>'


@pytest.fixture
def read(tmp_path):
    """Return a function that imports a text as a format."""

    def run(format, text, **options):
        path = tmp_path / "net.txt"
        path.write_text(text, encoding="utf-8")
        return import_file(format, path, options)

    return run


def graphml(*labels):
    """Return a path of nodes that yEd draws with these labels, the last two edges in a group."""
    nodes = [f'<node id="n{k}">{DRAWN.format(label)}</node>' for k, label in enumerate(labels)]
    edges = ['<edge source="n0" target="n1"/>']
    edges += [
        f'<edge source="n{k}" target="n{k + 1}"><data key="k0">2</data></edge>'
        for k in range(1, len(labels) - 1)
    ]
    group = f'<node id="g"><graph>{"".join(nodes[1:])}</graph></node>'
    head = '<graphml xmlns:y="y" xmlns="http://graphml.graphdrawing.org/xmlns">'
    return f"{head}{KEYS}<graph>{nodes[0]}{group}{''.join(edges)}</graph></graphml>"


def test_graphml_defaults_and_drawn_labels(read):
    """A default applies where an attribute is missing, and only to its key's kind of element."""
    topology = read("graphml", graphml("Harbour", "Old Mill", "Station"))["topology"]
    assert topology["nodes"] == ["Harbour", "Old_Mill", "Station"]
    assert topology["edges"] == [
        {"a": "Harbour", "b": "Old_Mill", "cost": 5, "latency": "0.03 ms"},
        {"a": "Old_Mill", "b": "Station", "cost": 2, "latency": "0.03 ms"},
    ]


def test_yed_edge_labels_are_read_as_rate_length_or_latency_or_reported_as_unused(read, caplog):
    drawn = "<data key='d'><y:EdgeLabel>{}</y:EdgeLabel></data></edge>"
    text = graphml("x", "y", "z").replace("</edge>", drawn.format("trunk"))
    text = text.replace('target="n1"/>', f'target="n1">{drawn.format("10 Gbit/s")}')
    edges = read("graphml", text)["topology"]["edges"]
    assert [edge.get("bandwidth") for edge in edges] == ["10 Gbit/s", None]
    assert "`trunk`" in caplog.text


def test_the_slower_direction_counts(read):
    """A link in both directions is one link, as slow as its slower half."""
    text = "a,b,bandwidth,latency\nx,y,10 Gbit/s,1 ms\ny,x,1 Gbit/s,2 ms\ny,z,5 Gbit/s,1 ms\n"
    data = read("edge-csv", text)
    assert data["topology"]["edges"] == [
        {"a": "x", "b": "y", "bandwidth": "1 Gbit/s", "latency": "2 ms"},
        {"a": "y", "b": "z", "bandwidth": "5 Gbit/s", "latency": "1 ms"},
    ]
    assert "slower" in " ".join(data.header)
    edges = "".join(f"edge [ source {a} target {b} capacity {c}e9 ]" for a, b, c in ("014", "103"))
    nodes = "node [ id 0 ] node [ id 1 ]"
    directed = read("gml", f"graph [ directed 1 {nodes} {edges} ]")["topology"]["edges"]
    assert [edge["bandwidth"] for edge in directed] == ["3 Gbit/s"]
    assert len(read("gml", f"graph [ {nodes} {edges} ]")["topology"]["edges"]) == 2


def test_a_small_rate_without_unit_is_read_as_bits_per_second_with_a_hint(read, caplog):
    text = "graph [ node [ id 0 ] node [ id 1 ] edge [ source 0 target 1 bandwidth 10 ] ]"
    assert read("gml", text)["topology"]["edges"][0]["bandwidth"] == "10 bit/s"
    assert "`bandwidth_gbps`" in caplog.text
    text = text.replace("bandwidth", "bandwidth_gbps")
    assert read("gml", text)["topology"]["edges"][0]["bandwidth"] == "10 Gbit/s"


def test_repeated_labels_give_way_to_ids(read):
    """Where a label stands for two nodes, the ids are the names, and the file says so."""
    data = read("graphml", graphml("Router", "Router", "Switch"))
    assert data["topology"]["nodes"] == ["n0", "n1", "n2"]
    assert "named by their IDs" in " ".join(data.header)


@pytest.mark.parametrize(
    ("row", "found"),
    [
        ({"capacity": "8e9", "dist": 12, "Delay": 3}, {"rate": 1e9, "length": 12, "latency": 3e-3}),
        ({"Bandwidth": "10 Gbit/s", "latency": "3 us"}, {"rate": 1.25e9, "latency": 3e-6}),
        ({"rate (Gbit/s)": 10, "latency_us": "3"}, {"rate": 1.25e9, "latency": 3e-6}),
        ({"length_m": 500, "Edge Weight": "2.5"}, {"length": 0.5, "cost": 2.5}),
        ({"Latency Ms": 3, "CAPACITY (GBIT/S)": 8}, {"latency": 3e-3, "rate": 1e9}),
        ({"DELAY_US": 3, "Length M": 500, "rate_limit": 5}, {"latency": 3e-6, "length": 0.5}),
        ({"weight": 4, "cost": 3}, {"cost": 3}),
        ({"LinkSpeed": "2.5", "LinkSpeedUnits": "G", "LinkLabel": "2.5 Gbps"}, {"rate": 312.5e6}),
        ({"LinkSpeed": "10-40", "LinkSpeedUnits": "G"}, {}),
        ({"capacity": 0, "distance": "?", "colour": "8"}, {}),
    ],
)
def test_attributes_are_recognised_by_name(row, found):
    """The unit comes from the value, the name or a default; the preferred name wins."""
    assert figures(row) == pytest.approx(found)


@pytest.mark.parametrize("name", ["BANDWIDTH_GBPS", "Capacity (GB/S)"])
def test_bits_or_bytes(name):
    """A name in capitals that can mean bits or bytes is refused with both readings."""
    with pytest.raises(FigureError, match=r"3 Gbit/s.*3 GB/s"):
        figures({name: 3})


def test_assumptions_are_reported(read, caplog):
    """Rates without a unit are bit/s, and a weight is a cost."""
    nodes = [{"id": name} for name in "xyz"]
    links = [{"source": "x", "target": "y", "weight": 2.5, "bandwidth": 8e9}]
    links.append({"source": "y", "target": "z", "weight": 1, "bandwidth": 4e9})
    text = json.dumps({"nodes": nodes, "links": links})
    data = read("topohub", text, problem="gossip_rates")
    assert [edge.get("cost") for edge in data["topology"]["edges"]] == [2.5, None]
    assert "`bandwidth` of links has no unit and is read in bit/s" in " ".join(data.header)
    assert "weight of a link is used as the cost" in caplog.text
    data = read("topohub", text, problem="gossip_rates", costs="time", message_size="1 GB")
    assert [edge["cost"] for edge in data["topology"]["edges"]] == [1000, 2000]
    assert "costs in the file are ignored" in " ".join(data.header)


def test_an_invalid_attribute_is_reported_with_its_edge(read):
    text = graphml("A", "B", "C").replace(">2<", ">2 EUR<")
    with pytest.raises(InputError) as caught:
        read("graphml", text)
    assert [finding.path for finding in caught.value.findings] == ["edge[1].cost"]


def test_tables_of_gephi_and_spreadsheets(read, caplog):
    """Other names of the ends, semicolons and decimal commas; unknown columns are named."""
    text = "Source;Target;Type;Weight;latency (ms);colour\nx;y;Undirected;2,5;0,5;red\n"
    data = read("edge-csv", text)
    (edge,) = data["topology"]["edges"]
    assert edge == {"a": "x", "b": "y", "cost": 2.5, "latency": "0.5 ms"}
    assert "Columns not used: `colour` (`red`)." in caplog.text


def test_gml_decodes_html_entities_and_skips_comments(read):
    text = 'graph [ # "\n node [ id 0 label "S&#227;o Paulo" ] node [ id 1 ]\n#\n'
    data = read("gml", text + "edge [ source 0 target 1 ] ]")
    assert data["topology"]["nodes"] == ["São_Paulo", "1"]


def test_capacities_of_node_link_json(read):
    """Rates of the edges are in the unit of the demands; an option stands for all of them."""
    values = {
        "graph": {"demands": {"0": {"2": 5}}},
        "nodes": [{"id": k} for k in range(3)],
        "edges": [
            {"source": 0, "target": 1, "capacity": 100},
            {"source": 1, "target": 2, "capacity": 10},
            {"source": 0, "target": 2, "capacity": 0},
        ],
    }
    data = read("topohub", json.dumps(values))
    assert [link["rate"] for link in data["topology"]["links"]] == [100, 10]
    assert "1 edges have capacity 0" in " ".join(data.header)
    assert pl.load(dict(data)).view.network.rate.tolist() == [100, 100, 10, 10]
    assert read("topohub", json.dumps(values), capacity=20)["topology"]["link_rate"] == 20
    values["edges"][0]["capacity"] = "100 Gbit/s"
    with pytest.raises(InputError, match="has a unit, and the demands have none"):
        read("topohub", json.dumps(values))
