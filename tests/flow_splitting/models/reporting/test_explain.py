"""The bottlenecks that `explain` reports for a routing."""

from typing import Any

import pytest

import planner as pl
from planner.api.answer import answer_of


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
        "In the step `exchange at distance 4`, it has to send 4 over links of 3 in all. "
        "The link between leaf1 and spine2 "
        "is down. These links limit 2 of the 6 steps, for 2.667."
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
        ("topology.link_rate", "leaf0 -> leaf1"),
    ]


def test_all_nics_are_bottlenecks_of_an_all_to_all() -> None:
    data = instance(8.0, [])
    data["workload"] = {"collective": {"operation": "all_to_all", "size": 4.0}}
    assert reasons(data) == [("topology.nic_rate", "NICs")]


def gather(size: str, **topology: Any) -> dict[str, Any]:
    """Return a ring on four leaves, in which every flow leaves its leaf."""
    fabric = {
        "leaves": 4,
        "spines": 2,
        "hosts_per_leaf": 2,
        "link_rate": "400G",
        "nic_rate": "100G",
    }
    collective = {"operation": "all_gather", "size": size, "placement": "striped"}
    workload = {"collective": collective, "splitting": "whole"}
    return {"problem": "flow_splitting", "topology": fabric | topology, "workload": workload}


FAILED_CORE = {
    "kind": "fat_tree",
    "pods": 4,
    "hosts_per_leaf": 4,
    "cores_per_spine": 2,
    "core_rate": "100G",
    "failed_core_links": [{"pod": 2, "spine": "spine0", "core": 0}],
}


@pytest.mark.parametrize(
    ("data", "row", "field"),
    [
        (gather("1 GB"), "the NICs, under any routing", "topology.nic_rate"),
        (gather("400 kB"), "the NICs, under any routing", "topology.nic_rate"),
        (gather("300 kB"), "the start-up time", "workload.startup"),
        (gather("1 MB", latency="1 ms"), "the start-up time", "topology.latency"),
        (gather("1 GB", link_rate="50G"), "the uplinks of every leaf", "topology.link_rate"),
        (gather("1 GB", link_rate="100G"), "the NICs, and the uplinks", "topology.nic_rate"),
        (
            gather("1 GB", host_rates={"host3": "25G"}),
            "the NIC host3 at 25 %",
            "topology.host_rates",
        ),
        pytest.param(
            gather("1 GB", **FAILED_CORE),
            "the links pod2/",
            "topology",
            marks=pytest.mark.exhaustive,
        ),
    ],
)
def test_the_answer_and_explain_name_the_same_limit(data, row, field) -> None:
    result = pl.solve(data)
    assert dict(answer_of(result).metrics)["bottleneck"].startswith(row)
    assert pl.explain(result).reasons[0].constraint == field


def test_the_start_up_of_a_small_job_is_named() -> None:
    data = gather("8 kB")
    data["workload"] = {"jobs": [{"name": "small", "collective": data["workload"]["collective"]}]}
    row = dict(answer_of(pl.solve(data)).metrics)["bottleneck"]
    assert row.startswith("the last job's start-up of 23.8 us")


def test_the_slower_transfer_of_a_tree_is_not_blamed_on_start_up() -> None:
    changes = ["workload.collective.operation=all_reduce", "workload.startup.ring_step=1 ms"]
    result = pl.solve(gather("10 MB"), overrides=changes)
    assert result.metrics["alpha_beta_time"] > 3 * result.value
    assert pl.explain(result).reasons[0].constraint == "topology.nic_rate"


def test_no_link_is_named_without_a_certificate() -> None:
    data = instance(0.5, [("host0", "host2", 4.0)])
    result = pl.solve(data).model_copy(update={"certificate": None})
    assert [reason.where for reason in pl.explain(result).reasons] == ["links"]


def test_no_link_is_named_if_the_routes_are_far_from_the_bound() -> None:
    result = pl.solve(gather("1 GB", link_rate="50G", spines=4, hosts_per_leaf=4), "ecmp")
    assert result.value >= 2 * result.bound
    assert [reason.where for reason in pl.explain(result).reasons] == ["links"]


def test_a_tie_that_no_cut_explains_names_no_link() -> None:
    data = instance(1.0, [("host0", "host2", 4.0)])
    data["topology"]["spines"] = 2
    assert reasons(data) == [("topology.nic_rate", "NICs"), ("topology", "links")]


def test_the_time_within_servers_is_not_attributed_to_the_nics() -> None:
    """Each rank exchanges 4 GB twice within its server, and 2 GB twice through its NIC."""
    nics = [{"fabric": "eth", "profile": "RoCE-400", "count": 2}]
    pool = {"name": "gpus", "hosts": "gpu[1-2]", "gpu": "H100", "gpus_per_node": 2, "nics": nics}
    fabric = {"kind": "leaf_spine", "leaves": 2, "spines": 4, "link_rate": "800G"}
    collective = {"operation": "all_reduce", "size": "8 GB", "algorithm": "halving_doubling"}
    data = {
        "problem": "flow_splitting",
        "cluster": {"pools": [pool], "fabrics": {"eth": fabric}},
        "workload": {"collective": collective},
    }
    message = pl.explain(pl.solve(data)).reasons[0].message
    assert message.startswith("The NICs need 88.9 ms")  # 4 GB at 45 GB/s.
    assert message.endswith("within servers need 17.8 ms.")  # 8 GB at 450 GB/s.
