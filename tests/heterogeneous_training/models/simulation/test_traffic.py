"""The traffic between nodes, against bytes worked out by hand and added up GPU by GPU."""

from collections import Counter

import numpy as np
import pytest
from launch_plans import job, pipeline
from rank_groups import rank_groups

import planner as pl
from planner.models.base.errors import CapabilityError
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.models.heterogeneous_training.simulation.traffic.workload import training_traffic
from planner.models.topologies.training_traffic import phases

PORTS = 4
# Llama 3 8B and Mixtral 8x7B share these widths.
ATTENTION = 2 * 4096 * 4096 + 2 * 4096 * 1024
FEED_FORWARD = 3 * 4096 * 14336
LLAMA_LAYER = ATTENTION + FEED_FORWARD
LLAMA_TABLE = 128256 * 4096
SAMPLE = 2 * 4096 * 4096
"""Bytes of the hidden states of 4,096 tokens."""


def flows(instance, plan):
    """Return the bytes between nodes, by phase and pair."""
    costs = Iteration(pl.load(instance)._completed().view, PipelinePlan(**plan), simulate=False)
    traffic = training_traffic(costs, PORTS)
    return {
        phase.name: {
            (source, target): size * PORTS
            for source, target, size in zip(phase.source, phase.target, phase.size, strict=True)
        }
        for phase in phases(traffic, traffic.nodes)
    }


def test_tensor_groups_may_span_the_nodes_of_an_nvlink_domain():
    instance = job("llama-3-8b")
    instance["clusters"][0] |= {"gpus_per_node": 4, "nodes_per_domain": 2}
    (ring,) = flows(instance, pipeline([32], 8, data=2)).values()
    assert set(ring) == {(0, 2), (2, 0), (1, 3), (3, 1)}


@pytest.mark.parametrize("dispatcher", ["alltoall", "deepep"])
def test_an_nvlink_domain_sends_as_many_tokens_as_a_node_of_its_size(dispatcher):
    instance, plan = job("mixtral-8x7b", dispatcher=dispatcher), pipeline([32], data=8, expert=8)
    instance["clusters"][0]["gpus_per_node"] = 4
    from_node = flows(instance, plan)["experts"][0, 1]
    instance["clusters"][0] |= {"gpus_per_node": 2, "nodes_per_domain": 2}
    sent = flows(instance, plan)["experts"]
    assert sum(sent[a, b] for a in (0, 1) for b in (2, 3)) == pytest.approx(from_node)


def test_torchtitan_sends_the_padding_of_experts():
    """Three shards pad 8 experts to 9, and each GPU of a ring sends all shards but one."""
    instance = job("mixtral-8x7b", framework="torchtitan", global_batch=96)
    instance["clusters"][0]["gpus_per_node"] = 1
    in_three, in_four = (
        flows(instance, pipeline([32], data=data, micro_batch=96 // data, sharding="parameters"))
        for data in (3, 4)
    )
    ratio = in_three["expert_gradients"][0, 1] / in_four["expert_gradients"][0, 1]
    assert ratio == pytest.approx((9 * 2 / 3) / (8 * 3 / 4))


def between_nodes(sends):
    total = Counter()
    for source, target, size in sends:
        if source // 8 != target // 8 and size:
            total[source // 8, target // 8] += size
    return pytest.approx(dict(total), rel=1e-12)


def rings(groups, size):
    """Every member sends `size(rank)` bytes to the next."""
    pairs = zip(groups.ravel(), np.roll(groups, -1, axis=1).ravel(), strict=True)
    return between_nodes((source, target, size(source)) for source, target in pairs)


@pytest.mark.parametrize(
    ("sharding", "framework", "layers", "bytes_per_parameter"),
    [
        ("none", "megatron", [17, 15], 2 * 4),
        ("optimizer", "megatron", [17, 15], 2 + 4),
        ("gradients", "torchtitan", [32], 8 * (2 + 4)),  # 8 micro-batches
        ("parameters", "torchtitan", [32], 8 * (2 + 2 + 4)),
        ("parameters", "torchtitan", [17, 15], (1 + 8) * 2 + 4),
    ],
)
def test_data_ring_traffic_matches_a_hand_count(sharding, framework, layers, bytes_per_parameter):
    plan = pipeline(layers, 2, data=8, sharding=sharding)
    found = flows(job("llama-3-8b", framework=framework), plan)
    tables = 2 // len(layers)

    def size(rank):
        parameters = (layers[rank // 16] * LLAMA_LAYER + tables * LLAMA_TABLE) / 2
        # The embedding's backward pass gathers nothing. In a pipeline, each forward pass then does.
        saved_gathers = 0
        if sharding == "parameters" and rank < 16:
            saved_gathers = 8 if len(layers) == 1 else 1
        return 7 / 8 * (parameters * bytes_per_parameter - saved_gathers * 2 * LLAMA_TABLE / 2)

    groups = rank_groups(tensor=2, data=8, pipeline=len(layers))
    assert found["data"] == rings(groups["data"], size)


@pytest.mark.parametrize(
    ("data", "chunks", "sequence_parallel"), [(8, 1, True), (4, 2, False), (2, 4, True)]
)
def test_pipeline_traffic_between_nodes_matches_a_hand_count_for_any_stage_size(
    data, chunks, sequence_parallel
):
    instance = job("llama-3-8b", sequence_parallel=sequence_parallel)
    found = flows(instance, pipeline([8] * 4, 2, data=data, interleave=chunks))
    size = 64 // data * SAMPLE / (2 if sequence_parallel else 1)
    sends = [
        (ranks[chunk % 4], ranks[(chunk + 1) % 4], size)
        for ranks in rank_groups(tensor=2, data=data, pipeline=4)["pipeline"]
        for chunk in range(4 * chunks - 1)
    ]
    assert found["forward"] == between_nodes(sends)
    assert found["backward"] == between_nodes((b, a, size) for a, b, size in sends)
    assert ("data" in found) == (data == 8)


def test_hsdp_traffic_within_and_across_shard_groups_matches_a_hand_count():
    plan = pipeline([32], 2, data=32, sharding="parameters", shard_group=8)
    found = flows(job("llama-3-8b", framework="torchtitan"), plan)
    parameters = (32 * LLAMA_LAYER + 2 * LLAMA_TABLE) / 2
    mesh = np.arange(64).reshape(4, 8, 2)  # replicate, shard, tensor
    shards = mesh.transpose(0, 2, 1).reshape(-1, 8)
    replicas = mesh.reshape(4, -1).T
    per_micro_batch = parameters * (2 + 2 + 4) - 2 * LLAMA_TABLE / 2  # One gather of the embedding.
    assert found == {
        "shards": rings(shards, lambda _: 2 * 7 / 8 * per_micro_batch),
        "replicas": rings(replicas, lambda _: 2 * 3 / 4 * parameters / 8 * 4),
    }


@pytest.mark.parametrize(("recompute", "rounds"), [("none", 3), ("selective", 4), ("full", 4)])
def test_context_parallel_ring_traffic_matches_a_hand_count(recompute, rounds):
    found = flows(job("llama-3-8b"), pipeline([32], 4, recompute, data=2, context=4))
    keys_and_values = 2 * (4096 / 4) * (2 * 1024 / 4)
    size = 32 * 32 * rounds * 3 * keys_and_values  # micro-batches, layers, rounds, hops
    groups = rank_groups(tensor=4, context=4, data=2)
    assert found["context"] == rings(groups["context"], lambda _: size)


@pytest.mark.parametrize(("recompute", "exchanges"), [("none", 4), ("full", 6)])
def test_expert_parallel_traffic_matches_a_hand_count(recompute, exchanges):
    degrees = {"data": 32, "expert": 8, "expert_tensor": 2}
    plan = pipeline([32], 2, recompute, sharding="optimizer", **degrees)
    found = flows(job("mixtral-8x7b"), plan)
    groups = rank_groups(tensor=2, **degrees)
    copy = 2 * 32 * exchanges * SAMPLE / 2  # micro-batches, layers, exchanges, a GPU's tokens
    assert found["experts"] == between_nodes(
        (a, b, copy * 2 / 8) for group in groups["experts"] for a in group for b in group
    )
    routed = 32 * FEED_FORWARD / 2
    assert found["expert_gradients"] == rings(
        groups["expert_gradients"], lambda _: 3 / 4 * routed * 6
    )
    dense = 32 * (ATTENTION / 2 + 8 * 4096) + 32000 * 4096
    assert found["data"] == rings(groups["data"], lambda _: 31 / 32 * dense * 6)
    # DeepEP sends one copy if either of a token's two experts is on the other node.
    deep = flows(job("mixtral-8x7b", dispatcher="deepep"), plan)
    assert deep["experts"][0, 1] == pytest.approx(8 * copy * 3 / 4)


@pytest.mark.parametrize(("data", "node_gpus"), [(6, 8), (10, 8), (6, 4)])
def test_traffic_of_stages_that_end_within_a_node_matches_a_hand_count(data, node_gpus):
    """The last of three stages has `node_gpus` GPUs per node."""
    instance = job("llama-3-8b", global_batch=240)
    instance["clusters"].append(instance["clusters"][0] | {"name": "b", "gpus_per_node": node_gpus})
    layers = [10, 12, 10]
    plan = pipeline(layers, 2, data=data, interleave=2, sharding="optimizer")
    plan["stages"][2]["hosts"] = [{"cluster": "b"}]
    found = flows(instance, plan)
    # `between_nodes` has 8 GPUs in each node, so number the GPUs of `b` with gaps.
    node, slot = np.divmod(np.arange(2 * data), node_gpus)
    gpus = np.append(np.arange(4 * data), 4 * data + 8 * node + slot).reshape(3, data, 2)
    sends = [
        (ranks[chunk % 3], ranks[(chunk + 1) % 3], 240 // data * SAMPLE / 2)
        for ranks in gpus.reshape(3, -1).T
        for chunk in range(5)
    ]
    assert found["forward"] == between_nodes(sends)
    assert found["backward"] == between_nodes((b, a, size) for a, b, size in sends)

    def size(rank):
        stage = min(rank // (2 * data), 2)
        return (
            (data - 1) / data * 6 * (layers[stage] * LLAMA_LAYER + (stage != 1) * LLAMA_TABLE) / 2
        )

    assert found["data"] == rings(gpus.transpose(0, 2, 1).reshape(-1, data), size)


def test_traffic_of_expert_groups_that_straddle_nodes_matches_a_hand_count():
    model = job("mixtral-8x7b", global_batch=240)
    model["clusters"][0]["gpus_per_node"] = 6
    found = flows(model, pipeline([32], 1, data=24, expert=8, sharding="optimizer"))
    per_pair = 10 * 32 * 4 * SAMPLE * 2 / 8  # micro-batches, layers, exchanges, top 2 of 8 GPUs
    pairs = Counter((a // 6, b // 6) for a in range(24) for b in range(24) if a // 8 == b // 8)
    expected = {(a, b): count * per_pair for (a, b), count in pairs.items() if a != b}
    assert found["experts"] == pytest.approx(expected)


@pytest.mark.parametrize(
    ("plan", "pool", "message"),
    [
        (pipeline([32], 2, data=4), {}, "one node"),
        (pipeline([32], 16), {}, "tensor groups of 16.*--set search.tensor=8"),
    ],
)
def test_an_unsupported_placement_is_refused_with_the_reason(plan, pool, message):
    instance = job("llama-3-8b")
    instance["clusters"][0] |= pool
    with pytest.raises(CapabilityError, match=message):
        flows(instance, plan)


def test_pools_that_meet_on_another_fabric_are_refused():
    instance = job("llama-3-8b", nodes=2)
    (pool,) = instance["clusters"]
    ethernet = {"fabric": "eth", "protocol": "tcp", "bandwidth": "25 Gbit/s"}
    pool["nics"].append(ethernet)
    instance["clusters"].append(pool | {"name": "b", "nics": [ethernet]})
    plan = pipeline([16, 16], 2, data=8)
    plan["stages"][1]["hosts"] = [{"cluster": "b"}]
    with pytest.raises(CapabilityError, match=r"another fabric.*the option `cluster`"):
        flows(instance, plan)
