"""Rank order on groups without cables."""

import itertools
import json
import re
from pathlib import Path

import numpy as np
import pytest
from repeats import ALL, repeated

import planner as pl
from benchmarks.support.driver import DATA as PUBLIC_DATA
from planner.formats.registry import import_file
from planner.formats.yaml_writer import write_instance
from planner.models.rank_placement import group_bound
from planner.models.topologies.training_traffic import phases

ROOT = Path(__file__).parents[2]
EXAMPLE = ROOT / "instances/rank_placement/three_groups.yaml"
DATA = PUBLIC_DATA / "clusters"


def on_groups(sizes, pools=(), **training):
    groups = {f"g{at}": f"g{at}n[1-{size}]" for at, size in enumerate(sizes)}
    return {
        "problem": "rank_placement",
        "schema_version": 1,
        "name": "groups",
        "topology": {"kind": "groups", "groups": groups},
        "workload": {"training": training},
        "limits": {"pools": list(pools)},
    }


def drawn(seed):
    """Return six or eight nodes in three groups, with every kind of phase."""
    rng = np.random.default_rng(seed)
    nodes, pipeline = [(8, 1), (8, 2), (8, 4), (8, 8), (6, 3), (6, 2), (6, 1)][seed % 7]
    width = nodes // pipeline
    divisors = [each for each in range(1, width + 1) if width % each == 0]
    group = int(rng.choice(divisors))

    def sizes():
        return [f"{size} GB" for size in rng.integers(1, 9, pipeline)]

    other = {"name": "context", "pattern": str(rng.choice(["ring", "all_to_all"]))}
    other |= {"group": group, "stride": width // group, "size": sizes()}
    return on_groups(
        1 + rng.multinomial(nodes - 3 + rng.integers(3), [1 / 3] * 3),
        pools=[["g0n1", "g1n1", "g2n1"]] * (seed % 3 == 0),
        nodes=nodes,
        pipeline=pipeline,
        data_size=sizes(),
        pipeline_size=f"{rng.integers(1, 5)} GB",
        interleaved=bool(rng.integers(2)),
        wraparound_size="500 MB" if seed % 2 else None,
        expert_group=int(rng.choice(divisors)),
        expert_size=sizes(),
        other=[other] * int(rng.integers(2)),
    )


def brute_force(instance):
    """Return the optimum over all assignments of groups to positions."""
    job = instance.allocation
    group = np.array([int(name[1]) for name in job.names])
    labels = np.array(list(itertools.product(range(3), repeat=job.nodes)))
    for pool, each in itertools.product(set(job.pool), range(3)):
        taken = (labels[:, job.pool[: job.nodes] == pool] == each).sum(axis=1)
        labels = labels[taken <= ((job.pool == pool) & (group == each)).sum()]
    return sum((labels[:, p.source] != labels[:, p.target]) @ p.size for p in job.phases).min()


def test_the_example_by_hand():
    result = pl.solve(EXAMPLE)
    assert (result.status, result.value, result.bound_verified) == ("optimal", 24e9, True)
    # The second stage's ring leaves two groups; all four pipeline pairs cross, both ways.
    assert list(result.metrics["phase_traffic"]) == [16e9, 4e9, 4e9]
    assert result.metrics["total_traffic"] == 8 * 8e9 + 8 * 1e9
    traffic = pl.load(EXAMPLE).workload.training
    assert group_bound.least_leaving(traffic, 8, 4).tolist() == [0, 9e9, 10e9, 11e9, 4e9]


@repeated(
    "seed",
    [*range(7), *(pytest.param(at, marks=pytest.mark.slow) for at in range(7, 140))],
    quick=[2, 4, 5],
    in_ci=ALL,
)
def test_bound_and_search_against_brute_force(seed, monkeypatch):
    monkeypatch.setattr("planner.solvers.rank_placement.group_search.REARRANGEMENTS", 30)
    instance = pl.load(drawn(seed))
    optimum = brute_force(instance)
    result = pl.solve(instance)
    assert result.verified
    assert result.bound <= optimum * (1 + 1e-12)
    assert result.value == pytest.approx(optimum, rel=1e-12)


@pytest.mark.parametrize("most_steps", [0, 150, group_bound.MOST_STEPS])
def test_no_set_of_positions_sends_less_than_its_bound(most_steps, monkeypatch):
    monkeypatch.setattr(group_bound, "MOST_STEPS", most_steps)
    for seed in range(14):
        traffic = pl.load(drawn(seed)).workload.training
        nodes = traffic.nodes
        inside = np.array(list(itertools.product([False, True], repeat=nodes)))
        sent = sum(
            (inside[:, phase.source] & ~inside[:, phase.target]) @ phase.size
            for phase in phases(traffic, nodes)
        )
        least = [sent[inside.sum(axis=1) == count].min() for count in range(nodes + 1)]
        bound = group_bound.least_leaving(traffic, nodes, nodes)
        assert (bound <= np.multiply(least, 1 + 1e-12)).all()
        if most_steps > 150 and not traffic.other:
            assert bound == pytest.approx(least, rel=1e-12)


def test_by_leaf_chooses_the_best_fit():
    result = pl.solve(on_groups([2, 4, 5, 3], nodes=8, data_size="1 GB"), "by_leaf")
    assert [host[:2] for host in result.plan.hosts] == ["g2"] * 5 + ["g3"] * 3


def test_traffic_is_never_called_a_time(tmp_path):
    result = pl.solve(EXAMPLE)
    assert "40 % less than the order by group" in result.headline
    assert "a time needs the fabric's cables and rates" in result.headline
    explanation = str(pl.explain(result))
    assert "In `data`, 2 of 8 flows per port cross between groups, with 16 GB" in explanation
    assert not re.search("faster|slower|speed", result.headline + explanation)
    assert not any("time" in name for name in result.metrics)


@pytest.mark.parametrize(
    ("change", "code"),
    [
        ("topology.groups.rack3=gpu7", "name-repeated"),
        ("routing=adaptive", "out-of-range"),
        ("workload.training.hosts=gpu[2-9]", "unknown-node"),
        ("workload.training.pipeline=3", "training-groups"),
    ],
)
def test_refused_instances(change, code):
    with pytest.raises(pl.InputError) as raised:
        pl.load(EXAMPLE, overrides=[change])
    assert [finding.code for finding in raised.value.findings] == [code]


def test_an_imported_cluster_gives_the_groups(tmp_path):
    lines = ["SwitchName=a Nodes=n[1,3]", "SwitchName=b Nodes=n[2,4]", "SwitchName=t Switches=a,b"]
    (tmp_path / "topology.conf").write_text("\n".join(lines))
    write_instance(
        import_file("slurm-topology", tmp_path / "topology.conf"), tmp_path / "site.yaml"
    )
    data = {"problem": "rank_placement", "schema_version": 1, "name": "job"}
    data["cluster"] = {"file": "site.yaml"}
    write_instance(data | {"workload": {"training": {"data_size": "1 GB"}}}, tmp_path / "job.yaml")
    assert pl.solve(tmp_path / "job.yaml", "by_name").value == 4e9
    assert pl.solve(tmp_path / "job.yaml").value == 2e9


@pytest.mark.slow
@pytest.mark.skipif(not DATA.is_dir(), reason="set PLANNER_DATA")
@pytest.mark.parametrize("nodes", ["64", "128", "256", "512"])
@pytest.mark.parametrize("job", ["dense", "moe"])
def test_best_known_values_on_leonardo(nodes, job):
    known = json.loads((DATA / "placements.json").read_text())["crossing_gb"]["leonardo"][nodes]
    options = {
        "dense": {"pipeline": 8, "data_size": "8 GB", "pipeline_size": "0.5 GB"},
        "moe": {"pipeline": 4, "data_size": "2 GB", "pipeline_size": "1 GB"}
        | {"expert_group": 8, "expert_size": "56 GB"},
    }[job] | {"workload": "training", "nodes": nodes}
    free = {"sinfo": DATA / "leonardo.sinfo", "partition": "boost_usr_prod"}
    for name, selection in {"reordered": {"hosts": known["slurm_nodes"]}, "chosen": free}.items():
        data = dict(import_file("slurm-topology", DATA / "leonardo.topology", options | selection))
        result = pl.solve(data)
        assert result.value <= known[job][name] * 1e9
        assert result.bound >= known[job][f"{name}_bound"] * 1e9 * (1 - 1e-9)
        if name == "reordered":
            assert pl.solve(data, "by_name").value == known[job]["slurm"] * 1e9
        else:
            assert pl.solve(data, "by_leaf").value <= known[job]["best_fit"] * 1e9
