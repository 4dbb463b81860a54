"""The bottlenecks that `explain` reports for a routing."""

from typing import Any

import pytest

import planner as pl


def instance(link_rate: float, flows: list[tuple[str, str, float]]) -> dict[str, Any]:
    """Return two leaves with two hosts each, a spine, and NICs of rate 1."""
    listed = [{"from": a, "to": b, "size": size} for a, b, size in flows]
    return {
        "problem": "flow_splitting",
        "schema_version": 1,
        "name": "pair",
        "units": "normalised",
        "topology": {
            "kind": "leaf_spine",
            "leaves": 2,
            "spines": 1,
            "link_rate": link_rate,
            "hosts_per_leaf": 2,
            "nic_rate": 1.0,
        },
        "workload": {"flows": listed},
    }


def reasons(data: dict[str, Any]) -> list[tuple[str, str]]:
    """Return what binds the plan of an instance."""
    found = pl.explain(pl.solve(data))
    assert {reason.code for reason in found.reasons} == {"busiest"}
    return [(reason.constraint, reason.where) for reason in found.reasons]


def test_a_bottleneck_nic_is_named_instead_of_a_link() -> None:
    data = instance(8.0, [("host0", "host2", 4.0), ("host1", "host3", 2.0), ("host0", "host3", 1)])
    assert reasons(data) == [("topology.nic_rate", "host0")]
    (reason,) = pl.explain(pl.solve(data)).reasons
    assert reason.message == "The NICs need 5 for the transfer, under any routing."


def test_a_receiving_nic_can_be_the_bottleneck() -> None:
    assert reasons(instance(8.0, [("host0", "host2", 4.0), ("host1", "host2", 2.0)])) == [
        ("topology.nic_rate", "host2")
    ]


@pytest.mark.parametrize("flows", [[("host0", "host2", 3.0)], [("host0", "host1", 3.0)]])
def test_none_of_several_bottleneck_nics_is_singled_out(
    flows: list[tuple[str, str, float]],
) -> None:
    assert reasons(instance(8.0, flows)) == [("topology.nic_rate", "NICs")]


def test_bottleneck_links_are_reported_by_their_leaves() -> None:
    found = reasons(instance(0.5, [("host0", "host2", 4.0)]))
    assert found == [("topology.link_rate", "leaf0 -> leaf1")]


def test_a_failed_link_is_the_cause() -> None:
    """A leaf that lost a link is named with it, beside the NICs that bind the other steps."""
    topology = {
        "kind": "leaf_spine",
        "leaves": 2,
        "spines": 4,
        "link_rate": 1.0,
        "hosts_per_leaf": 4,
        "nic_rate": 1.0,
        "failed_links": [{"leaf": "leaf1", "spine": "spine2"}],
    }
    workload = {"collective": {"operation": "all_reduce", "algorithm": "halving_doubling"}}
    workload["collective"]["size"] = 8.0
    data = instance(1.0, []) | {"topology": topology, "workload": workload}
    nics, leaf = pl.explain(pl.solve(data)).reasons
    assert (nics.constraint, nics.where) == ("topology.nic_rate", "NICs")
    assert (leaf.constraint, leaf.where) == ("topology.failed_links", "leaf1")
    # Four hosts send 1 each at distance 4: 4/3 over three links, in both directions of the tree.
    assert leaf.message == (
        "In one step, it has to send 4 over links of 3 in all. The link between leaf1 and spine2 "
        "is down. These links limit 2 of all 6 steps, which take 2.667 together."
    )


def test_the_cut_of_the_certificate_is_named() -> None:
    """Two leaves reach a third over one spine only, although each has enough total capacity."""
    down = [{"leaf": leaf, "spine": "spine1"} for leaf in ("leaf0", "leaf1")]
    topology = {"kind": "leaf_spine", "leaves": 3, "spines": 2, "link_rate": 1.0}
    pairs = [{"from": leaf, "to": "leaf2", "size": 1.0} for leaf in ("leaf0", "leaf1")]
    data = instance(1.0, []) | {
        "topology": topology | {"failed_links": down},
        "workload": {"demands": {"pairs": pairs}},
    }
    (reason,) = pl.explain(pl.solve(data)).reasons
    assert reason.where == "spine0 -> leaf2"


def test_a_node_of_a_graph_is_the_cause() -> None:
    """Both links into a city are full, not only the first of them."""
    topology = {
        "kind": "graph",
        "nodes": ["oslo", "bergen", "tromso"],
        "links": [
            {"a": "oslo", "b": "bergen", "rate": 10.0},
            {"a": "bergen", "b": "tromso", "rate": 4.0},
            {"a": "oslo", "b": "tromso", "rate": 10.0},
        ],
    }
    pairs = [{"from": "oslo", "to": "bergen", "size": 13.0}]
    data = instance(1.0, []) | {"topology": topology, "workload": {"demands": {"pairs": pairs}}}
    (reason,) = pl.explain(pl.solve(data)).reasons
    assert (reason.constraint, reason.where) == ("topology.links", "bergen")
    assert reason.message == "It has to receive 13 over links of 14 in all."


def test_collisions_are_not_blamed_on_capacity_alone() -> None:
    """The template's links suffice for pinned flows, so ECMP loses its time by uneven loads."""
    (reason,) = pl.explain(pl.solve(pl.new("flow_splitting"), "ecmp")).reasons
    assert ", and the plan takes " in reason.message


def test_links_and_nics_are_both_named_in_a_tie() -> None:
    assert reasons(instance(1.0, [("host0", "host2", 4.0)])) == [
        ("topology.nic_rate", "NICs"),
        ("metrics.busiest_link", "leaf0 -> spine0"),
    ]


def test_all_nics_are_bottlenecks_of_an_all_to_all() -> None:
    data = instance(8.0, [])
    data["workload"] = {"collective": {"operation": "all_to_all", "size": 4.0}}
    assert reasons(data) == [("topology.nic_rate", "NICs")]
