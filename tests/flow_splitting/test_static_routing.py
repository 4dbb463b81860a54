"""Training jobs, forwarding tables, the four-way comparison and single cable failures."""

import itertools
import json

import numpy as np
import pytest
from repeats import ALL, repeated

import planner as pl
from planner.models.flow_splitting.variants.scenarios import single_link_failures

HOSTS = ["a0", "a1", "b0", "b1", "c0", "c1"]
SWITCHES = ["a", "b", "c", "s0", "s1"]
# A target whose name ends in k is reached through spine k.
NEXT_HOP = [[0, 0, 3, 4, 3, 4], [3, 4, 1, 1, 3, 4], [3, 4, 3, 4, 2, 2], *2 * [[0, 0, 1, 1, 2, 2]]]
JOB = {"pipeline": 2, "data_size": 8, "pipeline_size": 1}


def tables(**changes):
    return {"switches": SWITCHES, "targets": HOSTS, "next_hop": NEXT_HOP, **changes}


def fabric(**changes):
    return {
        "kind": "leaf_spine",
        "leaves": SWITCHES[:3],
        "spines": SWITCHES[3:],
        "link_rate": 1,
        "nic_rate": 1,
        "hosts": {leaf: [f"{leaf}0", f"{leaf}1"] for leaf in "abc"},
        "forwarding": tables(),
        **changes,
    }


def graph(*more, **changes):
    cables = [(host, host[0]) for host in HOSTS] + list(itertools.product("abc", SWITCHES[3:]))
    return {
        "kind": "graph",
        "nodes": HOSTS + SWITCHES,
        "hosts": HOSTS,
        "link_rate": 1,
        "links": [{"a": a, "b": b} for a, b in cables] + list(more),
        "forwarding": tables(),
        **changes,
    }


def load(topology, folder=None, **workload):
    head = {"problem": "flow_splitting", "schema_version": 1, "name": "x", "units": "normalised"}
    data = {**head, "topology": topology, "workload": workload or {"training": JOB}}
    return pl.load(data, folder=folder)


def with_entry(switch, target, value):
    next_hop = np.array(NEXT_HOP)
    next_hop[SWITCHES.index(switch), HOSTS.index(target)] = value
    return tables(next_hop=next_hop.tolist())


@pytest.mark.parametrize("topology", [fabric, graph])
def test_the_rank_order_decides_under_static_routing(topology):
    """In name order b0 -> a0 and b1 -> c0 share an uplink, so the ring takes 16 instead of 8."""
    result = pl.solve(load(topology()), "tables")
    assert result.metrics["step_times"] == [16, 1, 1]
    assert [step.label for step in load(topology()).view.steps] == ["data", "forward", "backward"]
    order = {**JOB, "hosts": ["a0", "a1", "b0", "c1", "c0", "b1"]}
    assert pl.solve(load(topology(), training=order), "tables").value == 10


@pytest.mark.parametrize("topology", [fabric, graph])
def test_ecmp_hashes_flows_without_splitting_them(topology):
    """Two flows from a to b meet on a spine with probability 1/2, which doubles their time."""
    flows = [{"from": f"a{k}", "to": f"b{k}", "size": 1} for k in range(2)]
    result = pl.solve(load(topology(), flows=flows), "ecmp", options={"draws": 400})
    assert result.baselines["ecmp"].objective.value == pytest.approx(1.5, abs=0.1)
    halves = pl.solve(load(topology(), flows=flows), "ecmp", options={"draws": 1, "subflows": 2})
    assert halves.verified


@pytest.mark.exhaustive
def test_each_row_of_the_comparison_has_a_bound_that_is_valid_for_it():
    """Three flows leave on two links: 2 if unsplit, 1.5 if split; the tables use one link."""
    flows = [{"from": "a", "to": target, "size": 1} for target in ("b0", "c0", "b0")]
    instance = load(fabric(nic_rate=9), flows=flows, splitting="whole")
    found = pl.compare(instance)
    rows = {row.method: row for row in found.rows}
    assert list(rows) == ["tables", "ecmp", "pinned", "adaptive", "auto (closed_form)"]
    for name, value, bound, status in (
        ("tables", 3, 2, "feasible"),
        ("pinned", 2, 2, "optimal"),
        ("adaptive", 1.5, 1.5, "optimal"),
    ):
        assert (rows[name].objective.value, rows[name].best_bound) == pytest.approx((value, bound))
        assert rows[name].status == status
        assert pl.verify(found.results[name]).ok
    assert found.bound == pytest.approx(1.5)


@repeated("topology", [fabric, graph], quick=1, in_ci=ALL)
def test_the_headline_prefers_tables_until_a_failure_outdates_them(topology):
    intact = pl.solve(load(topology()))
    assert "than the fabric's forwarding tables" in intact.headline
    assert intact.performance.baseline.value == pytest.approx(18)
    down = {"leaf": "b", "spine": "s0"} if topology is fabric else {"a": "b", "b": "s0"}
    failed = load(topology(failed_links=[down]))
    assert "than random static routes" in pl.solve(failed).headline
    with pytest.raises(pl.CapabilityError, match="`b` sends traffic for `a0` over a link to `s0`"):
        pl.solve(failed, "tables")


@pytest.mark.parametrize(
    ("entry", "message"),
    [
        (("s0", "a0", -1), "`s0` has no entry for `a0`"),
        (("s0", "a0", 1), "traffic for `a0` around a loop"),
        (("b", "a0", 1), "`b` delivers to `a0`, which is cabled to another switch"),
    ],
)
def test_a_broken_path_names_switch_and_target(entry, message):
    with pytest.raises(pl.CapabilityError, match=message):
        pl.solve(load(fabric(forwarding=with_entry(*entry))), "tables")


def test_lanes_from_a_file_choose_among_unequal_cables(tmp_path):
    """The second cable from b to s0 has rate 4. It keeps its lane, and fails before the first."""
    lane = np.zeros((5, 6), dtype=np.uint8)
    lane[1, [0, 4]] = 1
    np.savez(tmp_path / "t.npz", next_hop=np.array(NEXT_HOP, dtype=np.int16), lane=lane)
    files = {name: {"file": "t.npz", "array": name} for name in ("next_hop", "lane")}
    topology = graph({"a": "s0", "b": "b", "rate": 4}, forwarding=tables(**files))
    instance = load(topology, tmp_path)
    assert instance.topology.forwarding.matrix("next_hop").dtype == np.int16
    assert pl.solve(instance, "tables").value == 10
    cases = dict(single_link_failures(instance))
    assert list(cases) == [f"{leaf} - {spine}" for leaf in "abc" for spine in SWITCHES[3:]]
    assert pl.load(instance, overrides=cases["b - s0"]).view.network.rate.tolist() == 12 * [1]


@pytest.mark.slow
def test_the_study_names_a_cable_that_cuts_the_job_off(tmp_path):
    instance = load(graph(failed_links=[{"a": "s0", "b": "b"}]))
    (tmp_path / "job.json").write_text(json.dumps(instance.data()))
    axes = {"cable": {"scenario": "single_link_failures"}}
    study = {"study": 1, "name": "x", "instance": "job.json", "axes": axes}
    (tmp_path / "study.json").write_text(json.dumps(study))
    headline = pl.study(tmp_path / "study.json").run().headline
    assert "b - s1, leaves no feasible plan;" in headline


def test_tables_of_a_fat_tree_choose_the_core():
    """Both flows take core 1 of the only spine, so its slow links carry 2."""
    switches = ["leaf0", "leaf1", "pod0/spine0", "pod1/spine0", "spine0/core1"]
    forwarding = {
        "switches": switches,
        "targets": ["host2", "host3"],
        "next_hop": [[hop, hop] for hop in (2, 1, 4, 1, 3)],
    }
    tree = {"kind": "fat_tree", "pods": 2, "leaves": 2, "spines": 1, "cores_per_spine": 2}
    tree |= {"hosts_per_leaf": 2, "link_rate": 9, "core_rate": 1, "forwarding": forwarding}
    flows = [{"from": f"host{k}", "to": f"host{k + 2}", "size": 1} for k in range(2)]
    result = pl.solve(load(tree, flows=flows), "tables")
    assert (result.value, result.plan.core.tolist()) == (2, [1, 1])


def test_ports_of_a_server_talk_on_their_own_rails():
    servers = {"x": ["a0", "b0"], "y": ["a1", "b1"]}
    instance = load(fabric(servers=servers), training={"expert_group": 2, "expert_size": 3})
    (step,) = instance.view.steps
    pairs = zip(step.flows.source_host, step.flows.target_host, strict=True)
    assert {HOSTS[a] + HOSTS[b] for a, b in pairs} == {"a0a1", "a1a0", "b0b1", "b1b0"}
    assert "Left out: c0, c1" in instance.origin.notes[-1]


def test_a_training_job_shares_the_fabric_with_another():
    """a0 sends 8 on the ring and 1 forward, and 2 for the other job."""
    other = {"name": "copy", "flows": [{"from": "a0", "to": "a1", "size": 2}]}
    instance = load(fabric(), jobs=[{"name": "train", "training": JOB}, other])
    assert pl.solve(instance).metrics["nic_time"] == 11


@pytest.mark.parametrize(
    ("topology", "job", "code"),
    [
        (fabric(), {"hosts": "a[0-2]"}, "unknown-node"),
        (fabric(), {"hosts": "a0,a0"}, "name-repeated"),
        (fabric(), {"nodes": 8}, "out-of-range"),
        (fabric(), {"pipeline": 4}, "training-groups"),
        (fabric(), {"expert_group": 2}, "training-groups"),
        (fabric(), {"data_size": [1, 2, 3]}, "training-groups"),
        (fabric(), {"data_size": 0, "pipeline_size": 0}, "workload-empty"),
        (fabric(servers={"x": ["a0", "a1"]}), {"hosts": "x,b0"}, "training-ports"),
        (fabric(forwarding=tables(next_hop=[[0], [0, 1]])), {}, "matrix-shape"),
        (fabric(forwarding=with_entry("a", "a0", 5)), {}, "out-of-range"),
        (fabric(forwarding=tables(targets=[*HOSTS[:5], "d"])), {}, "unknown-node"),
        (fabric(planes={"count": 2}), {}, "cabling-unsupported"),
        (graph({"a": "a0", "b": "b"}), {}, "cabling-unsupported"),
        (graph(failed_links=[{"a": "a", "b": "s0", "links": 2}]), {}, "out-of-range"),
    ],
)
def test_one_error_for_each_mistake(topology, job, code):
    with pytest.raises(pl.InputError) as caught:
        load(topology, training=JOB | job)
    assert [finding.code for finding in caught.value.findings] == [code]


@pytest.mark.parametrize("method", ["auto", "tables"])
def test_the_answer_names_only_the_slow_cables_that_delay_the_tables(method):
    """The cable a-s1 is as slow as a-s0, but its flow ends within the 16 that a NIC needs."""
    topology = graph()
    for link in topology["links"]:
        if link["a"] == "a":
            link["rate"] = 0.25
    flows = [{"from": "a0", "to": "b0", "size": 8}, {"from": "a1", "to": "b1", "size": 3}]
    flows.append({"from": "c0", "to": "c1", "size": 16})
    result = pl.solve(load(topology, flows=flows), method)

    text = " ".join(str(result).split())
    assert "take 16 instead of 32 with the median link's rate on a - s0 (now at 25 %)." in text


def test_tables_on_equal_cables_name_their_busiest_link_and_need_no_choice_of_paths():
    flows = [{"from": "a0", "to": "b0", "size": 1}, {"from": "a1", "to": "c0", "size": 1}]
    result = pl.solve(load(fabric(protocol="ib"), flows=flows), "tables")

    assert "slow cables" not in str(result)
    assert "If you can choose" not in result.headline
    assert "the busiest link is a -> s0." in pl.explain(result).reasons[0].message
