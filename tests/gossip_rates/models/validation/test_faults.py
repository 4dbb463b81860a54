"""Validation errors of instances and edge tables."""

from pathlib import Path

import pytest
import yaml

import planner as pl

INSTANCES = Path(__file__).parents[4] / "instances" / "gossip_rates"
SITES = yaml.safe_load((INSTANCES / "four_sites.yaml").read_text(encoding="utf-8"))


@pytest.mark.parametrize(
    ("table", "code"),
    [
        ("a,c\n0,1\n", "sidecar-array"),
        ("a,b\n0,4\n", "sidecar-index"),
        ("a,b\n0,-1\n", "sidecar-index"),
        ("a,b\n0,0.5\n", "sidecar-index"),
        ("a,b\n0,x\n", "sidecar-index"),
        ("a,b,cost\n0,1,0\n", "rate-unbounded"),
        ("a,b,cost\n0,1,-1\n", "sidecar-size"),
        ("a,b,cost\n0,1,x\n", "sidecar-size"),
        ("a,b\n", "sidecar-shape"),
    ],
)
def test_invalid_edge_tables_give_error_codes(table, code, tmp_path):
    (tmp_path / "edges.csv").write_text(table, encoding="utf-8")
    topology = {"kind": "graph", "nodes": 4, "edge_table": {"file": "edges.csv"}}
    data = {"problem": "gossip_rates", "schema_version": 1, "name": "x", "topology": topology}
    with pytest.raises(pl.InputError) as error:
        pl.load(data, folder=tmp_path)
    assert code in {found.code for found in error.value.findings}


@pytest.mark.parametrize(
    ("changes", "code"),
    [
        ({"topology": {"kind": "graph", "nodes": 1, "edges": []}}, "nodes-few"),
        ({"topology": {"kind": "family", "family": "grid", "size": [3]}}, "family-size"),
        ({"topology": {"kind": "family", "family": "path", "size": [3]}, "message_size": "1 MB"},
         "bandwidth-missing"),
        ({"topology": {"kind": "graph", "nodes": 2, "edges": [{"a": "node0", "b": "x"}]}},
         "unknown-node"),
        ({"topology": {"kind": "graph", "nodes": 2}}, "edges-source"),
        ({"objective": "fewest_messages"}, "budget-unused"),
        ({"topology": {"kind": "graph", "nodes": ["a", "a"], "edges": [{"a": "a", "b": "a"}]}},
         "name-repeated"),
        ({"topology": {"kind": "graph", "nodes": 2, "bandwidth": "1 GB/s", "edges": [
            {"a": "node0", "b": "node1", "min_rate": 2, "max_rate": 1}]}}, "rates-crossed"),
    ],
)  # fmt: skip
def test_inconsistent_instances_give_error_codes(changes, code):
    with pytest.raises(pl.InputError) as error:
        pl.load({**SITES, **changes})
    assert code in {found.code for found in error.value.findings}
