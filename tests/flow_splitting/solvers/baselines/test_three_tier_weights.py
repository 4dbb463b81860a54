"""Weighted ECMP on fat-trees, against the enumeration of all working paths."""

import csv

import numpy as np
import pytest
from bgp_fabric import BgpFabric, Link, random_fat_tree, random_flows
from repeats import ALL, repeated

import planner as pl
from planner.models.flow_splitting.evaluation.labels import Labels
from planner.models.flow_splitting.network.routes import Routes
from planner.pictures.link_loads import compared_loads
from planner.solvers.flow_splitting.baselines.queue_pairs import tune_queue_pairs
from planner.solvers.flow_splitting.baselines.tiered_hash import TieredHash

TREE = {"kind": "fat_tree", "pods": 2, "leaves": 2, "spines": 2, "hosts_per_leaf": 4}
TREE |= {"cores_per_spine": 2, "link_rate": 4, "core_rate": 1}
DAMAGED = TREE | {"failed_core_links": [{"pod": 0, "spine": "spine0", "core": 0}]}
FLOWS = [{"from": f"host{a}", "to": f"host{b}", "size": 3} for a in range(4) for b in range(4, 8)]


def question(tree, flows=FLOWS):
    data = {"problem": "flow_splitting", "units": "normalised", "topology": tree}
    return data | {"workload": {"flows": flows}}


def seeded(seed):
    rng = np.random.default_rng(seed)
    tree = random_fat_tree(rng, core_lanes=1 + seed % 2)
    return tree, [flow | {"size": 4} for flow in random_flows(rng, tree, 10)]


def all_paths_alike(fabric):
    return lambda flow: dict.fromkeys(fabric.paths(flow), 1 / len(fabric.paths(flow)))


@repeated("seed", range(16), quick=2, in_ci=ALL)
def test_wcmp_uses_all_working_paths_equally(seed, tmp_path):
    tree, flows = seeded(seed)
    result = pl.solve(question(tree, flows), "wcmp")
    assert not result.violations

    pl.export(result, "link-loads", tmp_path / "loads.csv")
    rows = csv.DictReader((tmp_path / "loads.csv").read_text().splitlines())
    loads = {Link(row["from"], row["to"], int(row["lane"])): float(row["load"]) for row in rows}
    fabric = BgpFabric(tree)
    expected = fabric.mean_loads(flows, all_paths_alike(fabric))
    assert loads == pytest.approx({link: expected[link] for link in loads})


@pytest.mark.parametrize("is_weighted", [False, True])
@repeated("seed", range(16), quick=2, in_ci=6)
def test_counted_and_listed_samples_follow_the_hash(seed, is_weighted):
    tree, flows = seeded(seed)
    instance = pl.load(question(tree, flows))
    fabric = BgpFabric(tree)
    paths_of = all_paths_alike(fabric) if is_weighted else fabric.paths
    routes = Routes(instance.view.fabric, instance.view.steps[0].flows)
    hashed = TieredHash(routes, is_weighted=is_weighted)
    rng = np.random.default_rng(0)

    load = routes.loads(hashed.draw(20_000, rng))
    labels = Labels(instance)
    sampled = {Link(*labels.link(routes, link)): load[link] for link in np.flatnonzero(load)}
    assert sampled == pytest.approx(dict(fabric.mean_loads(flows, paths_of)), abs=0.08)

    assert hashed.numbers_drawn(128) < 128 * len(flows)  # So these subflows are counted.
    time = hashed.times(128, 300, rng).clip(min=fabric.nic_time(flows)).mean()
    assert time == pytest.approx(fabric.mean_time(flows, paths_of, 128), rel=0.02)


def test_the_baseline_is_weighted_beside_a_failed_core_link():
    """Of 48 bytes, ECMP sends half over one link, and weights a third over each of three."""
    tuning = tune_queue_pairs(pl.load(question(DAMAGED)))
    assert tuning.is_weighted
    assert tuning.plain.time == pytest.approx(24, rel=0.02)
    assert 16 < tuning.time < 18
    assert not tune_queue_pairs(pl.load(question(TREE))).is_weighted


def test_the_plot_draws_the_weighted_baseline():
    """Without weights, the busiest link would take 24."""
    baseline = compared_loads(pl.solve(question(DAMAGED))).baseline
    assert 16 <= baseline.links.max_time < 18


def test_a_slow_leaf_link_gets_less():
    """The spines get 48 bytes as 1 to 4, and the faster has two core links of rate 1."""
    slow = {"link_overrides": [{"leaf": "leaf0", "spine": "spine0", "up_rate": 1}]}
    assert pl.solve(question(TREE | slow), "wcmp").value == pytest.approx(48 * 4 / 5 / 2)


def test_the_export_has_the_groups_of_leaves_and_spines(tmp_path):
    result = pl.solve(question(DAMAGED), "wcmp")
    assert result.value == pytest.approx(16)
    pl.export(result, "wcmp-weights", tmp_path / "weights.csv")
    assert (tmp_path / "weights.csv").read_text().splitlines() == [
        "step,switch,target_leaf,group,next_hop,weight",
        "0,leaf0,leaf1,0,pod0/spine0,1",
        "0,leaf0,leaf1,0,pod0/spine1,2",
        "0,pod0/spine0,leaf1,0,spine0/core1,1",
        "0,pod0/spine1,leaf1,0,spine1/core0,1",
        "0,pod0/spine1,leaf1,0,spine1/core1,1",
    ]
