"""Where an answer compares plans in a simulation, `compare` ranks them by the same times."""

import re

import networkx as nx
import pytest

import planner as pl

pytestmark = pytest.mark.exhaustive

ROUNDS = {
    "problem": "gossip_rates",
    "topology": nx.lollipop_graph(4, 2),
    "objective": "fastest_mixing",
    "budget": {"matching": True},
}


def two_jobs(routes):
    topology = {"kind": "leaf_spine", "leaves": 3, "spines": 2, "hosts_per_leaf": 3}
    dense = {"operation": "all_reduce", "size": "1 GB", "ranks": 4}
    sparse = {"operation": "all_to_all", "size": "1 GB", "ranks": 5, "offset": 4}
    jobs = [{"name": "dense", "collective": dense}, {"name": "moe", "collective": sparse}]
    return {
        "problem": "flow_splitting",
        "topology": topology | {"link_rate": "200G"},
        "workload": {"jobs": jobs, "routes": routes},
    }


def test_the_rows_and_the_winner_are_those_of_the_answer():
    data = ROUNDS
    baseline = pl.solve(data).performance.baseline
    compared = pl.compare(data, ["auto", baseline.method])
    assert list(compared.to_frame().replayed) == pytest.approx([baseline.planned, baseline.value])

    winner = "auto" if baseline.gain >= 1 else baseline.method
    stored = type(compared).model_validate_json(compared.model_dump_json())
    for text in (str(compared), str(stored)):
        assert text.startswith(f"`{winner}")
        assert "replayed time" in text.splitlines()[0]


@pytest.mark.parametrize("routes", ["per_flow", "per_target"])
def test_jobs_have_the_times_of_the_answer_in_a_single_column(routes):
    baseline = pl.solve(two_jobs(routes)).performance.baseline
    compared = pl.compare(two_jobs(routes), ["auto", baseline.method])
    values = [row.objective.value for row in compared.rows]
    assert values == pytest.approx([baseline.planned, baseline.value])
    assert "replayed time" not in str(compared)


@pytest.mark.parametrize("data", [ROUNDS, two_jobs("per_flow"), two_jobs("per_target")])
def test_the_baseline_of_the_answer_is_found_by_its_replayed_time(data):
    baseline = pl.solve(data).performance.baseline
    compared = pl.compare(data, ["auto", baseline.method])
    assert compared.gain.baseline == baseline
    assert re.search(rf"(?m)^{baseline.method} .* the baseline", str(compared))
