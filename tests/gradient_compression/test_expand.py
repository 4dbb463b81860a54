"""The link that a shared cluster gives: a ring all-reduce has 2 (n - 1) steps of 1 / n each."""

import pytest

import planner as pl

HEAD = {"problem": "gradient_compression", "schema_version": 1, "name": "shared", "budget": 0}
HEAD["choices"] = [{"layer": "a", "choice": "dense", "size": "1 GB", "error": 0}]
NIC = {"fabric": "ib", "profile": "NDR", "count": 2}
POOLS = [{"name": name, "nodes": 2, "gpu": "H100", "nics": [NIC]} for name in "ab"]
TRUNK = {"a": "a", "b": "b", "trunk": "1 GB/s", "latency": "1 ms"}


@pytest.mark.parametrize(
    ("cluster", "gpus", "slowest_hop", "latency_of_a_round"),
    [
        ({"base": "dgx_h100", "nodes": 1}, 8, 450e9, 0),
        ({"base": "dgx_h100", "nodes": 4}, 32, 8 * 45e9, 4 * 2e-6),
        ({"base": "gb200_nvl72", "nodes": 18}, 72, 900e9, 0),
        ({"base": "gb200_nvl72", "nodes": 19}, 76, 4 * 45e9, 2 * 2e-6),
        ({"kind": "cluster", "pools": POOLS, "links": [TRUNK]}, 32, 1e9, 4 * 2e-6 + 2e-3),
    ],
)
def test_finish_time_is_that_of_the_ring(cluster, gpus, slowest_hop, latency_of_a_round):
    rounds = 2 * (gpus - 1) / gpus
    result = pl.solve(HEAD | {"cluster": cluster, "objective": "finish_time"})
    assert result.value == pytest.approx(rounds * (1e9 / slowest_hop + latency_of_a_round))


@pytest.mark.parametrize(
    ("pool", "words"),
    [({"nodes": 1, "gpus_per_node": 1}, "two GPUs"), ({"nics": []}, "no network")],
)
def test_refusals(pool, words):
    with pytest.raises(pl.InputError, match=words):
        pl.load(HEAD | {"cluster": {"pools": [POOLS[0] | pool]}})
