"""Validation errors of workloads, with their locations and suggested fixes."""

import numpy as np
import pytest

ALL = {"operation": "all_to_all", "size": 4.0}


def flow(source="host0", target="host2", **more):
    return {"from": source, "to": target, "size": 1.0, **more}


def issues(instance):
    return [(issue.code, ".".join(map(str, issue.loc))) for issue in instance.cross_check()]


@pytest.mark.parametrize(
    ("workload", "expected"),
    [
        ({}, [("one-of", "workload")]),
        (
            {"flows": [flow()], "demands": {"uniform": 1.0}},
            [("one-of", "workload")],
        ),
        (
            {"flows": [flow("host9"), flow(target="lea1")]},
            [("unknown-node", "workload.flows.0.from"), ("unknown-node", "workload.flows.1.to")],
        ),
        ({"flows": [flow("host1", "host1")]}, [("self-flow", "workload.flows.0")]),
        ({"flows": [flow("leaf1", "leaf1")]}, [("self-flow", "workload.flows.0")]),
        (
            {"flows": [flow(name="a"), flow(name="a")]},
            [("name-repeated", "workload.flows.1.name")],
        ),
        ({"demands": {}}, [("one-of", "workload.demands")]),
        (
            {"demands": {"uniform": 1.0, "matrix": [[0.0, 1.0], [0.0, 0.0]]}},
            [("one-of", "workload.demands")],
        ),
        (
            {"demands": {"matrix": [[0.0, 1.0]]}},
            [("matrix-shape", "workload.demands.matrix")],
        ),
        (
            {"demands": {"matrix": [[5.0, 0.0], [0.0, 5.0]]}},
            [("workload-empty", "workload.demands.matrix")],
        ),
        (
            {"demands": {"pairs": [{"from": "leaf0", "to": "host1", "size": 1.0}]}},
            [("unknown-node", "workload.demands.pairs.0.to")],
        ),
        (
            {"demands": {"pairs": [{"from": "leaf0", "to": "leaf1"}]}},
            [("one-of", "workload.demands.pairs.0")],
        ),
        (
            {"demands": {"pairs": [{"from": "leaf0", "to": "leaf1", "rate": 1.0}]}},
            [("rate-on-fabric", "workload.demands.pairs.0.rate")],
        ),
        (
            {"collective": {**ALL, "algorithm": "ring"}},
            [("collective-algorithm", "workload.collective.algorithm")],
        ),
        (
            {"collective": {**ALL, "ranks": 5}},
            [("collective-ranks", "workload.collective.ranks")],
        ),
        (
            {"collective": {**ALL, "ranks": 1}},
            [("collective-ranks", "workload.collective.ranks")],
        ),
        (
            {
                "collective": {
                    "operation": "all_reduce",
                    "algorithm": "halving_doubling",
                    "size": 1.0,
                    "ranks": 3,
                }
            },
            [("collective-ranks", "workload.collective.ranks")],
        ),
        (
            {"collective": {**ALL, "ranks": ["host0", "hots1", "host0"]}},
            [
                ("unknown-node", "workload.collective.ranks.1"),
                ("host-repeated", "workload.collective.ranks.2"),
            ],
        ),
        (
            {"collective": {**ALL, "ranks": ["host0", "host1"], "placement": "striped"}},
            [("placement-unused", "workload.collective.placement")],
        ),
        (
            {"collective": {**ALL, "step": 1}},
            [("collective-step", "workload.collective.step")],
        ),
    ],
)
def test_an_invalid_workload_on_a_fabric_gives_only_its_own_error(
    build, fabric, workload, expected
):
    instance = build(fabric(2, 2, hosts_per_leaf=2), workload, check=False)
    assert issues(instance) == expected


def test_collective_needs_hosts(build, fabric):
    instance = build(fabric(2, 2), {"collective": ALL}, check=False)
    assert issues(instance) == [("missing-key", "topology.hosts_per_leaf")]


@pytest.mark.parametrize(
    ("workload", "expected"),
    [
        ({"collective": ALL}, [("collective-on-graph", "workload.collective")]),
        (
            {
                "demands": {
                    "pairs": [
                        {"from": "a", "to": "b", "rate": 1.0},
                        {"from": "b", "to": "a", "size": 1.0},
                    ]
                }
            },
            [("size-and-rate", "workload.demands.pairs.1")],
        ),
        (
            {"flows": [{"from": "a", "to": "bb", "size": 1.0}]},
            [("unknown-node", "workload.flows.0.to")],
        ),
    ],
)
def test_collectives_mixed_amounts_and_unknown_nodes_are_refused_on_a_graph(
    build, workload, expected
):
    graph = {"kind": "graph", "nodes": ["a", "b"], "links": [{"a": "a", "b": "b", "rate": 1.0}]}
    assert issues(build(graph, workload, check=False)) == expected


@pytest.mark.parametrize(
    ("written", "meant"), [("Host1", "host1"), ("hots3", "host3"), ("host01", "host1")]
)
def test_a_misspelt_name_gets_a_suggestion(build, fabric, written, meant):
    workload = {"flows": [flow(written, "leaf0")]}
    instance = build(fabric(2, 2, hosts_per_leaf=2), workload, check=False)
    (issue,) = instance.cross_check()
    assert issue.fix == f"Did you mean `{meant}`?"


def test_suggestions_reach_beyond_the_first_names(build, fabric):
    """In a large fabric, a name with a misspelt prefix is matched by its number."""
    workload = {"flows": [flow("hots60000", "leaf0")]}
    instance = build(fabric(1024, 2, hosts_per_leaf=64), workload, check=False)
    (issue,) = instance.cross_check()
    assert issue.fix == "Did you mean `host60000`?"


def test_a_name_without_a_close_match_lists_the_known_names(build, fabric):
    workload = {"flows": [flow("xyz", "leaf0")]}
    instance = build(fabric(2, 2, hosts_per_leaf=2), workload, check=False)
    (issue,) = instance.cross_check()
    assert issue.fix == "The names are host0 to host3 and leaf0 to leaf1."


def table(**arrays):
    good = {"from": np.array([0, 1]), "to": np.array([2, 3]), "size": np.array([1.0, 2.0])}
    return {name: array for name, array in (good | arrays).items() if array is not None}


@pytest.mark.parametrize(
    ("arrays", "code"),
    [
        (table(size=None), "sidecar-array"),
        (table(size=np.ones(3)), "sidecar-shape"),
        (table(size=np.ones((2, 1))), "sidecar-shape"),
        (table(to=np.array([2, 4])), "sidecar-index"),
        (table(to=np.array([2, -1])), "sidecar-index"),
        (table(to=np.array([2.0, 2.5])), "sidecar-index"),
        (table(to=np.array(["host2", "nobody"])), "sidecar-index"),
        (table(to=np.array([True, False])), "sidecar-index"),
        (table(size=np.array([1.0, -1.0])), "sidecar-size"),
        (table(size=np.array([1.0, 0.0])), "sidecar-size"),
        (table(size=np.array([1.0, np.nan])), "sidecar-size"),
        (table(size=np.array([1.0, np.inf])), "sidecar-size"),
        (table(size=np.array([1.0, 1e300])), "sidecar-size"),
        (table(size=np.array(["1", "2"])), "sidecar-size"),
        (table(to=np.array([2, 1])), "self-flow"),
        ({name: np.zeros(0, int) for name in ("from", "to", "size")}, "workload-empty"),
    ],
)
def test_an_invalid_flow_table_is_refused_with_the_reason(build, fabric, arrays, code):
    workload = {"flow_table": {"file": "flows.npz"}}
    instance = build(fabric(2, 2, hosts_per_leaf=2), workload, arrays=arrays, check=False)
    assert issues(instance) == [(code, "workload.flow_table")]


@pytest.mark.parametrize("ends", [np.array([2, 3]), np.array(["host2", "host3"])])
def test_a_flow_table_gives_hosts_by_number_or_name(build, fabric, ends):
    workload = {"flow_table": {"file": "flows.npz"}}
    instance = build(fabric(2, 2, hosts_per_leaf=2), workload, arrays=table(to=ends))
    traffic = instance.view.steps[0].traffic
    assert traffic.target_host.tolist() == [2, 3]
    assert traffic.target.tolist() == [1, 1]


def test_numbers_are_names_where_nodes_are_numbered(build, fabric):
    """Where hosts are named by numbers, a number in a flow table is a name, not a position."""
    hosts = {"leaf0": ["10", "11"], "leaf1": ["0", "1"]}
    arrays = table(**{"from": np.array([10, 11]), "to": np.array([0, 1])})
    workload = {"flow_table": {"file": "flows.csv"}}
    traffic = build(fabric(2, 2, hosts=hosts), workload, arrays=arrays).view.steps[0].traffic
    assert traffic.source_host.tolist() == [0, 1]
    assert traffic.target_host.tolist() == [2, 3]


@pytest.mark.parametrize(
    ("unit", "units", "code"),
    [
        (None, "physical", "quantity-unit-missing"),
        ("MB", "normalised", "quantity-unit-unexpected"),
        ("Gbit/s", "physical", "quantity-dimension"),
        ("parsec", "physical", "quantity-unit-unknown"),
    ],
)
def test_a_flow_table_has_a_unit_unless_the_instance_is_normalised(
    build, fabric, unit, units, code
):
    rate = 1.0 if units == "normalised" else "1 GB/s"
    workload = {"flow_table": {"file": "flows.npz", **({"unit": unit} if unit else {})}}
    topology = fabric(2, 2, hosts_per_leaf=2, link_rate=rate)
    instance = build(topology, workload, units=units, arrays=table(), check=False)
    assert issues(instance) == [(code, "workload.flow_table.unit")]


@pytest.mark.parametrize(
    ("header", "cells", "unit"),
    [
        ("size", ["1.5 GB", "2 MB"], None),
        ("size", ["1.5 GB", "2"], "MB"),
        ("Size (GB)", [1.5, 0.002], None),
        ("size_MB", [1500, 2], "MB"),
        ("Bytes", [1_500_000_000, 2_000_000], None),
    ],
)
def test_the_unit_of_sizes_may_be_in_the_cells_the_header_or_the_instance(
    build, fabric, header, cells, unit
):
    ends = {name: array for name, array in table().items() if name != "size"}
    arrays = ends | {header: np.array(cells)}
    workload = {"flow_table": {"file": "flows.csv", **({"unit": unit} if unit else {})}}
    topology = fabric(2, 2, hosts_per_leaf=2, link_rate="1 GB/s")
    instance = build(topology, workload, units="physical", arrays=arrays)
    assert instance.view.steps[0].traffic.size.tolist() == [1.5e9, 2e6]


@pytest.mark.parametrize(
    ("header", "cells", "unit", "code"),
    [
        ("size", ["1.5 GB", "2"], None, "quantity-unit-missing"),
        ("size", ["1.5 GB", "2 parsec"], None, "quantity-unit-unknown"),
        ("size", ["1.5 GB", "-2 MB"], None, "sidecar-size"),
        ("size_MB", [1, 2], "GB", "quantity-unit-unexpected"),
    ],
)
def test_doubtful_units_in_a_table(build, fabric, header, cells, unit, code):
    """A size without a unit, or with two, is refused."""
    ends = {name: array for name, array in table().items() if name != "size"}
    workload = {"flow_table": {"file": "flows.csv", **({"unit": unit} if unit else {})}}
    topology = fabric(2, 2, hosts_per_leaf=2, link_rate="1 GB/s")
    arrays = ends | {header: np.array(cells)}
    instance = build(topology, workload, units="physical", arrays=arrays, check=False)
    assert [found for found, _ in issues(instance)] == [code]


def test_the_unit_of_a_flow_table_scales_its_sizes(build, fabric):
    workload = {"flow_table": {"file": "flows.npz", "unit": "Mbit"}}
    topology = fabric(2, 2, hosts_per_leaf=2, link_rate="1 GB/s")
    instance = build(topology, workload, units="physical", arrays=table())
    assert instance.view.steps[0].traffic.size.tolist() == [125_000.0, 250_000.0]


def test_a_matrix_names_its_nodes(build, fabric):
    """Rows and columns of a matrix may come in any order, and leave nodes out."""
    arrays = {"matrix": np.array([[9.0, 1.0], [2.0, 0.0]]), "from": np.array(["leaf2", "leaf0"])}
    workload = {"demands": {"table": {"file": "demand.csv"}}}
    traffic = build(fabric(3, 2), workload, arrays=arrays).view.steps[0].traffic
    flows = zip(traffic.source.tolist(), traffic.target.tolist(), traffic.size, strict=True)
    assert set(flows) == {(2, 0, 1.0), (0, 2, 2.0)}


@pytest.mark.parametrize(
    ("corner", "unit", "codes"),
    [
        ("MB", None, []),
        ("from", "MB", []),
        ("", None, ["quantity-unit-missing"]),
        ("GB", "MB", ["quantity-unit-unexpected"]),
    ],
)
def test_the_corner_of_a_matrix_may_hold_its_unit(build, fabric, corner, unit, codes):
    """The unit stands in the first cell or beside the file; two different ones are refused."""
    arrays = {"matrix": 1.0 - np.eye(2), "from": np.arange(2), "corner": np.array([corner])}
    workload = {"demands": {"table": {"file": "demand.csv", **({"unit": unit} if unit else {})}}}
    topology = fabric(2, 2, link_rate="1 GB/s")
    instance = build(topology, workload, units="physical", arrays=arrays, check=False)
    assert [code for code, _ in issues(instance)] == codes
    assert codes or instance.view.steps[0].traffic.size.tolist() == [1e6, 1e6]


@pytest.mark.parametrize(
    ("arrays", "codes"),
    [
        ({"matrix": np.ones((2, 3))}, ["sidecar-shape"]),
        ({"matrix": np.array([[0.0, -1.0], [0.0, 0.0]])}, ["sidecar-size"]),
        ({"matrix": np.eye(2)}, ["workload-empty"]),
        ({"matrix": np.ones((2, 2))}, []),
        ({"from": np.array([0]), "to": np.array([2]), "size": np.ones(1)}, ["sidecar-index"]),
        ({"from": np.array([0]), "to": np.array([1]), "size": np.zeros(1)}, ["workload-empty"]),
        ({"from": np.array([0, 0]), "to": np.array([1, 0]), "size": np.ones(2)}, []),
        ({}, ["sidecar-array"]),
    ],
)
def test_demand_table(build, fabric, arrays, codes):
    """A demand table is a square matrix or columns over leaves; zeros are no demands."""
    workload = {"demands": {"table": {"file": "demand.npz"}}}
    instance = build(fabric(2, 2), workload, arrays=arrays, check=False)
    assert [code for code, _ in issues(instance)] == codes
    if not codes:
        assert set(instance.view.steps[0].traffic.size) == {1.0}
