"""A list of records says the same inline, as a DataFrame and as a CSV file."""

import json
from pathlib import Path

import jsonschema
import pandas as pd
import pytest
import yaml

import planner as pl
from planner.api.schema import schema
from planner.catalog import get
from planner.loading.documents.tree import at, put
from planner.loading.validation import file_rows
from planner.loading.validation.forms import form_of
from planner.loading.validation.validate import validate

CORE = (
    "entanglement_scheduling",
    "expert_placement",
    "flow_splitting",
    "gossip_rates",
    "heterogeneous_training",
    "hierarchical_sharding",
)
EXAMPLES = yaml.safe_load((Path(__file__).parent / "record_lists.yaml").read_text())

LINKS = "a,b,rate (Gbit/s)\nosl,sto,100\nsto,hel,100\nosl,hel,100\n"
WAN = {
    "problem": "flow_splitting",
    "topology": {"links": {"file": "links.csv"}},
    "workload": {"demands": [{"from": "osl", "to": "sto", "rate": "250 Gbit/s"}]},
}
SITES = {
    "problem": "gossip_rates",
    "algorithm": "a2cid2",
    "message_size": "47 MB",
    "budget": {"node": 1},
}
EDGES = [
    {"a": "osl", "b": "sto", "latency": "3 ms", "bandwidth": "10 Gbit/s"},
    {"a": "sto", "b": "hel", "latency": "2 ms", "bandwidth": "1 Gbit/s"},
]
NODES = ["osl", "sto", "hel"]


@pytest.fixture
def load(tmp_path):
    """Return a function that writes files, such as `links="..."`, and loads data beside them."""

    def loaded(data, overrides=(), **files):
        for name, text in files.items():
            (tmp_path / f"{name}.csv").write_text(text, newline="")
        (tmp_path / "case.json").write_text(json.dumps(data))
        return pl.load(tmp_path / "case.json", overrides=overrides)

    return loaded


def errors(load, *arguments, **files):
    with pytest.raises(pl.InputError) as caught:
        load(*arguments, **files)
    return caught.value.findings


def rates(instance):
    return [link.rate * 8e-9 for link in instance.topology.links]


def lists_in(data, path=()):
    """Yield the path of every list of mappings."""
    if isinstance(data, list) and data and isinstance(data[0], dict):
        yield path
    for step, inner in enumerate(data) if isinstance(data, list) else data.items():
        if isinstance(inner, list | dict):
            yield from lists_in(inner, (*path, step))


def declared_lists(form, path=()):
    """Yield the path, without positions, of every list of records that a form allows."""
    if form.entry.fields:
        yield path
    if form.takes_any_key and form.at("").is_respellable:
        yield from declared_lists(form.at(""), (*path, "net"))  # The examples' only such key.
    for owner in (form, form.entry):
        for name in owner.fields:
            yield from declared_lists(owner.at(name), (*path, name))


def without_positions(path):
    return tuple(step for step in path if isinstance(step, str))


CASES = {
    (data["problem"], *without_positions(path)): (data, path)
    for data in reversed(EXAMPLES)
    for path in lists_in(data)
}


@pytest.mark.parametrize("problem", CORE)
def test_the_examples_have_every_list_of_records(problem):
    declared = {(problem, *path) for path in declared_lists(form_of(get(problem).model.instance))}
    assert declared <= CASES.keys()


@pytest.mark.parametrize("case", CASES, ids=".".join)
def test_inline_rows_a_frame_and_a_file_give_one_instance(case, tmp_path):
    data, path = CASES[case]
    frame = pd.DataFrame(at(data, path))
    frame.to_csv(tmp_path / "rows.csv", index=False)
    with_file = put(data, path, {"file": "rows.csv"})

    inline = pl.load(data)
    assert pl.load(put(data, path, frame)) == inline
    assert pl.load(with_file, folder=tmp_path) == inline


@pytest.mark.exhaustive
@pytest.mark.parametrize("problem", CORE)
def test_editors_accept_a_file_for_every_list(problem):
    validator = jsonschema.Draft202012Validator(schema(problem))
    for data, path in (each for case, each in CASES.items() if case[0] == problem):
        assert validator.is_valid(put(data, path, {"file": "rows.csv"})), path
        assert not validator.is_valid(put(data, path, {"flie": "rows.csv"})), path


@pytest.mark.parametrize(
    ("given", "text"),
    [
        ({}, "a,b,rate,latency\n1.10,007,2.5 Gbit/s,\n007,7,40G,3 ms\n"),
        ({}, "\ufeffA;B;Rate [Gbit/s];Latency (ms)\r\n1.10;007;2,5;\r\n\r\n007;7;40;3,0\r\n"),
        ({}, "WAN\n# May\nsrc\tdst\tcapacity_gbps\tlatency_ms\n1.10\t007\t2.5\t\n007\t7\t40\t3\n"),
        ({}, ",a,b,rate (Gbit/s),latency (ms),owner\n0,1.10,007,2.5,,us\n1,007,7,40,3,them\n"),
        ({"unit": "Gbit/s"}, "a,b,rate,latency (ms)\n1.10,007,2.5,\n007,7,40000 Mbit/s,3\n"),
    ],
)  # fmt: skip
def test_every_csv_dialect_of_a_link_table_gives_the_same_links(load, given, text):
    data = put(WAN, ("workload", "demands"), {"uniform": "1 MB"})
    found = load(put(data, ("topology", "links"), {"file": "links.csv", **given}), links=text)
    assert [(x.a, x.b, x.rate, x.latency or 0) for x in found.topology.links] == [
        ("1.10", "007", 2.5e9 / 8, 0),
        ("007", "7", 5e9, 0.003),
    ]


def test_notes_name_what_was_not_read(load):
    data = put(WAN, ("topology", "links", "unit"), "km")
    text = "a,b,rate,latency,owner\nosl,sto,1G,1 ms,us\n\nsto,hel,1G,,us\n"
    notes = " ".join(load(data, links=text).origin.notes)
    assert "Empty cells of `latency` in line 4 take the default" in notes
    assert "column `owner`" in notes
    assert "`unit: km` applies to no column" in notes


def test_a_unit_beside_the_file_yields_to_that_of_a_heading(load):
    data = put(WAN, ("topology", "links", "unit"), "Mbit/s")
    assert rates(load(data, links=LINKS)) == [100, 100, 100]


def test_errors_name_the_lines_of_the_file(load):
    text = "# WAN\na,b,rate\nosl,sto,fast\n\nsto,hel,-1G\n"
    found = errors(load, WAN, links=text)
    assert [(x.file, x.line, x.path) for x in found] == [
        ("links.csv", 3, "topology.links[0].rate"),
        ("links.csv", 5, "topology.links[1].rate"),
    ]

    data = put(WAN, ("workload", "demands"), {"file": "demands.csv"})
    demands = "from,to,rate\nosl,osl,1G\nosl,sto,1G\nosl,rome,1G\n"
    [unknown] = errors(load, data, links=LINKS, demands=demands)
    assert (unknown.code, unknown.file, unknown.line) == ("unknown-node", "demands.csv", 4)


@pytest.mark.parametrize("cell", ["nan", '"[1, 2"'])
def test_a_cell_that_no_field_can_hold_is_refused_at_its_line(load, cell):
    data = put(WAN, ("topology", "links"), [{"a": "osl", "b": "sto", "rate": "1G"}])
    data = put(data, ("workload",), {"training": {"other": {"file": "other.csv"}}})
    [found] = errors(load, data, other=f"name,size\nx,1 MB\ny,{cell}\n")
    assert found.code == "sidecar-table"
    assert "line 3 of `other.csv`" in found.message


@pytest.mark.parametrize(
    ("file", "code"),
    [
        ("../links.csv", "sidecar-outside"),
        ("lnks.csv", "sidecar-missing"),
        ("links.npz", "sidecar-format"),
        ("square.csv", "sidecar-array"),
    ],
)
def test_a_file_that_cannot_hold_the_rows_is_refused(load, file, code):
    data = put(WAN, ("topology", "links", "file"), file)
    [found] = errors(load, data, links=LINKS, square=",x,y\nx,0,1\ny,1,0\n")
    assert (found.code, found.path) == (code, "topology.links")


def test_data_without_a_folder_read_no_file(tmp_path, monkeypatch):
    (tmp_path / "links.csv").write_text(LINKS)
    monkeypatch.chdir(tmp_path)
    [found] = errors(pl.load, WAN)
    assert found.code == "sidecar-folder"


@pytest.mark.parametrize(("limit", "most"), [("MAX_ROWS", 3), ("MAX_ROW_CELLS", 9)])
def test_a_long_file_is_refused(load, monkeypatch, limit, most):
    monkeypatch.setattr(file_rows, limit, most)
    assert len(load(WAN, links=LINKS).topology.links) == 3
    [found] = errors(load, WAN, links=LINKS + "hel,tal,1\n")
    assert found.code == "sidecar-too-large"


def test_a_result_verifies_without_the_csv_files_of_its_instance(load, tmp_path):
    data = put(WAN, ("workload", "demands"), {"table": {"file": "demands.csv"}})
    instance = load(data, links=LINKS, demands="from,to,rate (Gbit/s)\nosl,sto,250\n")
    (tmp_path / "away").mkdir()
    pl.solve(instance).save(tmp_path / "away" / "wan.json")

    result = pl.Result.load(tmp_path / "away" / "wan.json")
    assert pl.verify(result).ok
    assert result.value == pytest.approx(1.25)
    assert "link-overloaded" in [warning.code for warning in result.warnings]
    assert rates(pl.load(result.instance, overrides=["topology.links[0].rate=1G"])) == [1, 100, 100]


def test_no_output_replaces_a_file_of_rows(load, tmp_path):
    result = pl.solve(pl.replace(load(WAN, links=LINKS), "name", "nordic"))
    result.save(tmp_path / "wan.json")
    with pytest.raises(pl.InputError, match="has the name of a file of the instance"):
        result.save(tmp_path / "links.csv")
    with pytest.raises(pl.InputError, match="would replace"):
        pl.export(tmp_path / "wan.json", "plan-csv", tmp_path / "links.csv")
    assert (tmp_path / "links.csv").read_text() == LINKS


@pytest.mark.parametrize(
    ("overrides", "expected"),
    [
        (["topology.links[sto,hel].rate=40G"], [100, 40, 100]),
        (["topology.links.file=other.csv"], [7, 8]),
        (["topology.links={file: other.csv}", "topology.links[1].rate=9G"], [7, 9]),
        (["topology.links[1].rate=9G", "topology.links={file: other.csv}"], [7, 8]),
    ],
)
def test_overrides_change_rows_or_the_file(load, overrides, expected):
    other = "a,b,rate\nosl,tal,7G\ntal,sto,8G\n"
    assert rates(load(WAN, overrides, links=LINKS, other=other)) == pytest.approx(expected)


def test_an_override_that_removes_links_keeps_the_nodes(load):
    fewer = load(WAN, ["topology.links=[{a: osl, b: sto, rate: 1G}]"], links=LINKS)
    assert list(fewer.topology.nodes) == NODES


@pytest.mark.parametrize("path", ["links[0].rate=fast", "links=[{a: osl, b: sto, rate: fast}]"])
def test_the_error_of_an_override_is_not_one_of_the_file(load, path):
    [found] = errors(load, WAN, [f"topology.{path}"], links=LINKS)
    assert (found.file, found.line) == ("--set", None)


@pytest.mark.exhaustive
def test_a_study_varies_rows_and_notices_a_changed_file(load, tmp_path):
    load(WAN, links=LINKS)
    axes = {"topology.links[osl,sto].rate": ["100G", "400G"]}
    (tmp_path / "study.json").write_text(
        json.dumps({"study": 1, "instance": "case.json", "axes": axes})
    )

    def values():
        return [case.result().value for case in pl.study(tmp_path / "study.json").run(workers=1)]

    assert values() == pytest.approx([1.25, 0.5])
    (tmp_path / "links.csv").write_text(LINKS.replace("hel,100", "hel,400"))
    assert values() == pytest.approx([0.5, 0.3125])


def test_a_cluster_file_names_its_rows_from_its_own_folder(tmp_path):
    site = tmp_path / "site"
    site.mkdir()
    (site / "pools.csv").write_text(
        'name,nodes,gpu,nics\nx,2,H100,"[{fabric: ib, profile: NDR}]"\n'
    )
    (site / "down.csv").write_text("leaf,spine\nleaf0,spine1\n")
    fabric = {"kind": "leaf_spine", "leaves": 2, "spines": 2, "link_rate": "400G"}
    fabric["failed_links"] = {"file": "down.csv"}
    cluster = {"kind": "cluster", "pools": {"file": "pools.csv"}, "fabrics": {"ib": fabric}}
    (site / "cluster.json").write_text(json.dumps(cluster))
    data = {
        "problem": "flow_splitting",
        "cluster": {"file": "site/cluster.json"},
        "workload": {"collective": {"operation": "all_reduce", "size": "1 GB"}},
    }

    assert pl.Cluster.load(site / "cluster.json").pools[0].nodes == 2
    [failed] = pl.load(data, folder=tmp_path).topology.failed_links
    assert (failed.leaf, failed.spine) == ("leaf0", "spine1")


def test_predecessors_and_resources_are_columns_as_in_a_frame(load):
    data = {
        "problem": "rcpsp",
        "resources": [{"name": "crew", "capacity": 2}],
        "activities": {"file": "work.csv"},
    }
    found = load(data, work="name,duration,crew,predecessors\n1.1,2,1,\n1.10,3,2,007\n007,1,,1.1\n")
    assert [(x.name, dict(x.demand), x.successors) for x in found.activities] == [
        ("1.1", {"crew": 1}, ("007",)),
        ("1.10", {"crew": 2}, ()),
        ("007", {}, ("1.10",)),
    ]


@pytest.mark.parametrize(
    ("nodes", "rows"),
    [
        ({"nodes": NODES}, "osl,sto,3,10\nsto,hel,2,1\n"),
        ({"nodes": NODES}, "0,1,3,10\n1,2,2,1\n"),
        ({}, "osl,sto,3,10\nsto,hel,2,1\n"),
    ],
)
def test_an_edge_table_has_every_field_of_an_edge(load, nodes, rows):
    topology = {**nodes, "edge_table": {"file": "edges.csv"}}
    found = load(SITES | {"topology": topology}, edges=f"a,b,latency (ms),bandwidth_gbps\n{rows}")
    assert found == load(SITES | {"topology": {"edges": EDGES}})


def test_an_edge_table_with_a_position_beyond_the_nodes_is_refused(load):
    topology = {"nodes": NODES, "bandwidth": "1G", "edge_table": {"file": "edges.csv"}}
    found = errors(load, SITES | {"topology": topology}, edges="a,b,latency\n0,1,1 ms\n1,3,1 ms\n")
    assert (found[-1].code, found[-1].file, found[-1].line) == ("unknown-node", "edges.csv", 3)


def test_an_edge_table_of_version_1_and_a_stored_one_keep_their_meaning(load, tmp_path):
    topology = {"nodes": NODES, "bandwidth": "1G", "edge_table": {"file": "edges.csv"}}
    data = SITES | {"schema_version": 1, "topology": topology}
    found = load(data, edges="a,b,latency (ms)\nosl,sto,3\nsto,hel,2\n")
    assert list(found.sidecar_digests()) == ["edges.csv"]
    assert "write `edges: {file: edges.csv}`" in " ".join(found.origin.notes)

    stored = validate(found.data() | {"schema_version": 2}, folder=tmp_path, edition="none")
    assert stored.topology.edges == ()


def test_demands_that_name_a_file_of_sizes_are_a_list(load):
    data = put(WAN, ("workload", "demands"), {"file": "demands.csv", "unit": "GB"})
    [pair] = load(data, links=LINKS, demands="src,dst,size\nosl,sto,2\n").workload.demands.pairs
    assert (pair.source, pair.target, pair.size) == ("osl", "sto", 2e9)


def test_tables_of_sizes_and_costs_stay_in_their_files(load):
    topology = {"nodes": NODES, "bandwidth": "1G", "edge_table": {"file": "edges.csv"}}
    gossip = load(SITES | {"topology": topology}, edges="a,b,cost\nosl,sto,3\nsto,hel,2\n")
    data = put(WAN, ("workload", "demands"), {"table": {"file": "demands.csv"}})
    flows = load(data, links=LINKS, demands="from,to,size (Gbit)\nosl,sto,250\n")
    assert [*gossip.sidecar_digests(), *flows.sidecar_digests()] == ["edges.csv", "demands.csv"]


def test_a_misspelt_heading_is_an_error_also_with_a_unit(load):
    links = "a,b,rate (Gbit/s),Latancy (ms)\nosl,sto,100,3\n"
    (error,) = errors(load, WAN, links=links)
    assert (error.code, error.line) == ("unknown-key", 2)


def test_a_column_without_a_unit_is_printed_as_one_error(load):
    with pytest.raises(pl.InputError) as caught:
        load(WAN, links="a,b,rate\nosl,sto,100\nsto,hel,40\nosl,hel,10\n")
    assert str(caught.value).count("has no unit") == 1
    assert "occurs 2 more times (line 3, line 4)" in str(caught.value)


def test_booleans_are_read_as_spreadsheets_write_them(load):
    data = {
        "problem": "entanglement_scheduling",
        "topology": {"length": "5 km", "links": [["x", "y"]]},
        "workload": {"demands": {"file": "demands.csv"}},
    }
    cells = ["TRUE", "False", "yes", "no", "1", "0"]
    rows = "".join(f"x,y,0.7,1,{cell}\n" for cell in cells)
    instance = load(data, demands=f"from,to,min_fidelity,rate (Hz),mandatory\n{rows}")
    assert [demand.mandatory for demand in instance.workload.demands] == [True, False] * 3


@pytest.mark.parametrize(
    ("section", "field", "header"),
    [("topology", "links", "a,b,rate"), ("workload", "flows", "from,to,size")],
)
def test_a_needed_file_with_only_a_header_is_said_to_have_no_rows(tmp_path, section, field, header):
    (tmp_path / "links.csv").write_text(LINKS)
    (tmp_path / "empty.csv").write_text(f"{header}\n")
    path = tmp_path / "wan.json"
    path.write_text(json.dumps(WAN | {section: {field: {"file": "empty.csv"}}}))

    with pytest.raises(pl.InputError) as caught:
        pl.load(path)
    (found,) = caught.value.findings
    assert (found.path, found.message) == (f"{section}.{field}", "`empty.csv` has no rows")


def test_a_file_that_may_be_empty_is_not_blamed_for_another_error(tmp_path):
    (tmp_path / "empty.csv").write_text("leaf,spine\n")
    topology = {"kind": "leaf_spine", "leaves": 2, "spines": 2, "hosts_per_leaf": 2}
    topology |= {"nic_rate": "400G", "failed_links": {"file": "empty.csv"}}
    workload = {"collective": {"operation": "all_to_all", "size": "1 GB"}}
    path = tmp_path / "fabric.json"
    path.write_text(json.dumps(WAN | {"topology": topology, "workload": workload}))

    with pytest.raises(pl.InputError, match="`link_rate`"):
        pl.load(path)
