"""The likely range of a step never starts below what its bytes need at the line rate."""

import math
import random

import pytest
from repeats import repeated

import planner as pl

HIDDEN, LAYERS, SEQUENCE, BATCH = 2048, 16, 4096, 256
MODEL = {"kind": "transformer", "layers": LAYERS, "hidden": HIDDEN, "heads": 16, "vocabulary": 1024}
TOKENS = BATCH * SEQUENCE
BOUNDARY_BYTES = 2 * HIDDEN * TOKENS


def pool(name, nodes, rate):
    nic = {"fabric": "net", "protocol": "roce", "bandwidth": f"{rate} B/s", "efficiency": 0.95}
    return {"name": name, "nodes": nodes, "gpu": "H100", "nics": [nic]}


def evaluated(cluster, stages, model=MODEL, tensor=1, **degrees):
    data = {"problem": "heterogeneous_training", "name": "slow", "cluster": cluster, "model": model}
    data["job"] = {"sequence": SEQUENCE, "global_batch": BATCH}
    stages = [
        {"hosts": hosts, "layers": LAYERS // len(stages), "tensor": tensor} for hosts in stages
    ]
    plan = {"kind": "pipeline", "stages": stages, "sharding": "optimizer", **degrees}
    return pl.evaluate(data, plan)


def two_sites(trunk):
    link = {"a": "a", "b": "b", "trunk": f"{trunk} B/s"}
    return {"pools": [pool("a", 1, 1e11), pool("b", 1, 1e11)], "links": [link]}


def sends_on_a_trunk(rate):
    result = evaluated(two_sites(rate), [[{"cluster": "a"}], [{"cluster": "b"}]], data=8)
    return result, BOUNDARY_BYTES


def interleaved_sends_on_a_trunk(rate):
    stages = [[{"cluster": "a"}], [{"cluster": "b"}]]
    # Each direction carries the activations or the gradients of all three boundaries.
    return evaluated(two_sites(rate), stages, data=2, interleave=2), 3 * BOUNDARY_BYTES


def sends_on_a_nic(rate):
    result = evaluated({"pools": [pool("a", 2, rate)]}, [[{"cluster": "a"}]] * 2, data=8)
    return result, BOUNDARY_BYTES


def ring_bytes(result, routed=0):
    """A ring of 16 reduces 32-bit gradients, and gathers 16-bit weights."""
    return (4 + 2) * (result.metrics["parameters"] - routed) * 15 / 16


def gradients_on_a_nic(rate):
    result = evaluated({"pools": [pool("a", 2, rate)]}, [[{"cluster": "a"}]], data=16)
    return result, ring_bytes(result)


def gradients_on_a_trunk(rate):
    hosts = [{"cluster": name, "replicas": 8} for name in "ab"]
    result = evaluated(two_sites(rate), [hosts], data=16)
    return result, ring_bytes(result)


def tokens_on_a_nic(rate):
    model = MODEL | {"experts": 16, "experts_per_token": 2, "feed_forward": 512}
    cluster = {"pools": [pool("a", 2, rate)]}
    result = evaluated(cluster, [[{"cluster": "a"}]], model, data=16, expert=16)
    # A node has half of the tokens, and sends half of their two copies in four all-to-alls.
    tokens = LAYERS * 4 * BOUNDARY_BYTES / 2
    return result, tokens + ring_bytes(result, routed=LAYERS * 16 * 2 * HIDDEN * 512)


def keys_on_a_nic(rate):
    cluster = {"pools": [pool("a", 2, rate)]}
    result = evaluated(cluster, [[{"cluster": "a"}]], tensor=8, context=2)
    # Keys and values go round the ring in both passes, and their gradients in the second.
    return result, LAYERS * 3 * BOUNDARY_BYTES + (4 + 2) * result.metrics["parameters"] / 2


CASES = (
    sends_on_a_trunk,
    interleaved_sends_on_a_trunk,
    sends_on_a_nic,
    gradients_on_a_nic,
    gradients_on_a_trunk,
    tokens_on_a_nic,
    keys_on_a_nic,
)


def earliest(result):
    return result.value * result.metrics["time_ratio_low"]


# The trunk of an interleaved pipeline is priced for a fourth boundary too, so its floor is higher.
@pytest.mark.parametrize("case", [x for x in CASES if x is not interleaved_sends_on_a_trunk])
def test_on_a_slow_link_the_range_starts_at_the_line_rate(case):
    result, size = case(1e7)
    assert earliest(result) == pytest.approx(size / 1e7, rel=1e-3)


@pytest.mark.parametrize("case", CASES)
def test_on_a_fast_link_the_range_follows_the_expected_error(case):
    result, _ = case(1e11)
    low = math.exp(-1.32 * result.metrics["expected_error"])
    assert result.metrics["time_ratio_low"] == pytest.approx(low)


@repeated("seed", range(120), quick=3, in_ci=24)
def test_no_range_starts_below_the_line_rate(seed):
    rate = 10 ** random.Random(seed).uniform(7, 10)
    result, size = CASES[seed % len(CASES)](rate)
    # The rings leave out the few parameters of the last norm.
    assert size / rate * (1 - 1e-4) <= earliest(result) <= result.value


@repeated("seed", range(40), quick=1, in_ci=6)
def test_no_range_of_a_sharding_starts_below_the_line_rate(seed):
    draw = random.Random(seed)
    rate, nodes = 10 ** draw.uniform(7, 9), draw.choice([2, 4])
    job = {"sequence": SEQUENCE, "global_batch": BATCH}
    fields = {"cluster": {"pools": [pool("a", nodes, rate)]}, "model": MODEL, "job": job}
    result = pl.solve(pl.instance("hierarchical_sharding", **fields))
    needed = result.metrics["unit_egress_bytes"][-1] / rate
    usual = result.value * math.exp(-1.32 * result.metrics["expected_error"])
    assert earliest(result) == pytest.approx(max(needed, usual))
