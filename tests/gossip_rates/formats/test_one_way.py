"""Importers warn of one-way edges, since an exchange needs both directions."""

import json

import networkx as nx
import pytest

import planner as pl

EXPONENTIAL = nx.DiGraph((node, (node + hop) % 8) for node in range(8) for hop in (1, 2, 4))
WRITERS = {
    "graphml": lambda graph: "\n".join(nx.generate_graphml(graph)),
    "gml": lambda graph: "\n".join(nx.generate_gml(graph)),
    "topohub": lambda graph: json.dumps(nx.node_link_data(graph, edges="edges")),
    "edge-csv": lambda graph: "source,target\n" + "".join(f"{a},{b}\n" for a, b in graph.edges),
}


@pytest.fixture
def read(tmp_path):
    def run(format, text, **options):
        path = tmp_path / "net.txt"
        path.write_text(text, encoding="utf-8")
        options |= {"problem": "gossip_rates"} if format == "topohub" else {}
        return pl.import_(format, path, options=options)

    return run


@pytest.mark.parametrize("format", WRITERS)
def test_one_way_edges_are_counted_and_named(read, caplog, format):
    """Of 24 arcs, the eight between opposite nodes have their reverse."""
    data = read(format, WRITERS[format](EXPONENTIAL))
    assert len(data["topology"]["edges"]) == 20
    assert "16 one-way edges (`0 -> 1`, `0 -> 2`, `1 -> 2` and 13 more)" in caplog.text


@pytest.mark.parametrize("format", WRITERS)
@pytest.mark.parametrize("kind", [nx.Graph, nx.DiGraph])
def test_two_way_edges_and_loops_need_no_warning(read, caplog, format, kind):
    graph = kind(nx.Graph([*EXPONENTIAL.edges, (0, 0)]))
    assert len(read(format, WRITERS[format](graph))["topology"]["edges"]) == 20
    assert not caplog.text


@pytest.mark.parametrize("problem", ["entanglement_scheduling", "flow_splitting"])
def test_only_flows_can_use_one_way_edges(read, caplog, problem):
    graph = EXPONENTIAL.copy()
    nx.set_edge_attributes(graph, "1 Gbit/s", "capacity")
    read("gml", WRITERS["gml"](graph), problem=problem)
    assert ("one-way" in caplog.text) == (problem == "entanglement_scheduling")


def test_gephi_gives_the_direction_of_each_edge(read, caplog):
    read("edge-csv", "Source,Target,Type\nx,y,Undirected\ny,z,Directed\n")
    assert "1 one-way edge (`y -> z`)" in caplog.text


@pytest.mark.parametrize(
    ("default", "first", "second"),
    [("undirected", "", 'directed="true"'), ("directed", 'directed="false"', "")],
)
def test_a_graphml_edge_overrides_the_default(read, caplog, default, first, second):
    nodes = '<node id="x"/><node id="y"/><node id="z"/>'
    edges = f'<edge source="x" target="y" {first}/><edge source="y" target="z" {second}/>'
    text = f'<graphml><graph edgedefault="{default}">{nodes}{edges}</graph></graphml>'
    assert len(read("graphml", text)["topology"]["edges"]) == 2
    assert "1 one-way edge (`y -> z`)" in caplog.text


def test_a_matrix_leaves_out_pairs_with_one_direction(read, caplog):
    data = read("link-matrix", ",A,B,C\nA,-,8,0\nB,4,-,2\nC,5,2,-\n")
    assert len(data["topology"]["edges"]) == 2
    assert "1 one-way edge (`C -> A`). Such edges are left out" in caplog.text
    caplog.clear()
    read("link-matrix", ",A,B,C\nA,-,8,0\nB,4,-,2\nC,0,2,-\n")
    assert "one-way" not in caplog.text
