"""No plan is faster than its bytes over its NICs, or its operations over its GPUs' peak.

A search moves work to wherever it is not priced, so these tests count the work of solved plans.
They read only the question, the model's shape and the plan, and use none of the cost formulas.
"""

from collections import Counter

from repeats import repeated
from slow_networks import flow_question, sharding_question, training_question

import planner as pl

PEAK = {"H100": 989e12, "A100-80G": 312e12, "A100-40G": 312e12, "L40S": 363e12, "RTX-4090": 166e12}
"""Dense 16-bit FLOP/s."""
HALF = 2
"""Bytes of an activation or a weight."""
ROUNDING = 1 + 1e-9
SEEDS = range(17)


def node_rate(pool):
    """Return the B/s that a node can send."""
    [nic] = pool["nics"]
    gigabits = int(nic["profile"].split("-")[1])
    return nic["count"] * nic["efficiency"] * gigabits * 1e9 / 8


def shape_of(question):
    return pl.load(question | {"problem": "heterogeneous_training"}).model


def layer_weights(model, experts):
    """Return the matrix weights of a layer; of one with experts, counting so many of them."""
    head = model.head_size or model.hidden // model.heads
    attention = 2 * model.hidden * head * (model.heads + (model.key_value_heads or model.heads))
    width = model.feed_forward
    if model.experts:
        width = experts * (model.expert_feed_forward or width)
    return attention + 3 * model.hidden * width


def operations(model, job, layers, *, has_output):
    """Return the FLOP of the products with weights in a step, forward and backward."""
    weights = layers * layer_weights(model, model.experts_per_token)
    if has_output:
        weights += model.vocabulary * model.hidden
    return 6 * weights * job["sequence"] * job["global_batch"]


def remote_share(nodes):
    """Return the share of a buffer that a node sends in an all-gather or a reduce-scatter."""
    return 1 - 1 / nodes


def training_bytes(model, job, plan, stage_nodes, gradient_bytes):
    """Return the bytes that leave each node, given the node of each GPU of each stage."""
    sent = Counter()

    def exchange(one, other, size):
        for a, b in zip(stage_nodes[one], stage_nodes[other], strict=True):
            if a != b:
                sent.update({a: size, b: size})

    count = len(plan.stages)
    activations = HALF * model.hidden * job["sequence"] * job["global_batch"] / len(stage_nodes[0])
    for chunk in range(count * plan.interleave - 1):
        exchange(chunk % count, (chunk + 1) % count, activations)
    if model.tied:
        exchange(0, -1, gradient_bytes * model.vocabulary * model.hidden / plan.stages[0].tensor)
    return sent + collective_bytes(model, plan, stage_nodes, gradient_bytes, activations)


def collective_bytes(model, plan, stage_nodes, gradient_bytes, activations):
    """Return the same for the groups within stages; `activations` are a GPU's bytes per layer."""
    sent = Counter()
    for stage, nodes in zip(plan.stages, stage_nodes, strict=True):
        # Each tensor rank reduces its gradients among its replicas, and gathers the new weights.
        weights = stage.layers * layer_weights(model, experts=0) / stage.tensor
        for rank in range(stage.tensor):
            group = set(nodes[rank :: stage.tensor])
            for node in group:
                sent[node] += (gradient_bytes + HALF) * weights * remote_share(len(group))
        # Each token goes to one expert at least and comes back, and so does its gradient.
        expert_gpus = plan.expert * plan.expert_tensor
        for first in range(0, len(nodes), expert_gpus):
            for node, gpus in Counter(nodes[first : first + expert_gpus]).items():
                sent[node] += 4 * stage.layers * gpus * activations * (1 - gpus / expert_gpus)
    return sent


def training_limits(question, result):
    """Return the seconds that the busiest NICs and the busiest GPUs need."""
    plan, job, instance = result.plan, question["job"], pl.load(question)
    pools = {pool["name"]: pool for pool in question["cluster"]["pools"]}
    stage_nodes, compute_times = [], []
    for stage in plan.stages:
        nodes = [
            (host.cluster, (host.first_gpu + gpu) // pools[host.cluster]["gpus_per_node"])
            for host in stage.hosts
            for gpu in range(host.replicas * plan.context * stage.tensor)
        ]
        stage_nodes.append(nodes)
        flop = operations(instance.model, job, stage.layers, has_output=stage is plan.stages[-1])
        slowest = min(PEAK[pools[host.cluster]["gpu"]] for host in stage.hosts)
        compute_times.append(flop / len(nodes) / slowest)
    sent = training_bytes(instance.model, job, plan, stage_nodes, instance.training.gradient_bytes)
    wire_times = [size / node_rate(pools[name]) for (name, _), size in sent.items()]
    return max(wire_times, default=0), max(compute_times)


def sharding_limits(question, result):
    """Return the seconds that the NICs and the GPUs need."""
    [pool] = question["cluster"]["pools"]
    model, sharding = shape_of(question), result.plan.sharding
    gradient_bytes = pl.load(question).model.gradient_bytes
    per_weight = (gradient_bytes + HALF) * remote_share(pool["nodes"])
    # States that are sharded over nodes cross the NICs again in each further micro-batch.
    repeated_bytes = gradient_bytes * remote_share(sharding.gradients[-1])
    repeated_bytes += HALF * remote_share(sharding.parameters[-1])
    per_weight += (result.metrics["microbatches"] - 1) * repeated_bytes
    weights = model.layers * layer_weights(model, model.experts) + model.vocabulary * model.hidden
    flop = operations(model, question["job"], model.layers, has_output=True)
    peak = pool["nodes"] * pool["gpus_per_node"] * PEAK[pool["gpu"]]
    return per_weight * weights / node_rate(pool), flop / peak


def flow_limit(question):
    """Return the seconds that the NICs of a server need, under any algorithm."""
    [pool] = question["cluster"]["pools"]
    collective = question["workload"]["collective"]
    size = {"16 MB": 16e6, "4 GB": 4e9}[collective["size"]]
    buffers = {"all_reduce": 2, "all_to_all": pool["gpus_per_node"]}.get(collective["operation"], 1)
    return buffers * size * remote_share(pool["nodes"]) / node_rate(pool)


@repeated("seed", SEEDS, quick=0, in_ci=[2, 8])
def test_no_training_plan_outruns_its_hardware(seed):
    question = training_question(seed)
    result = pl.solve(question)
    assert max(training_limits(question, result)) <= result.value * ROUNDING


@repeated("seed", SEEDS, quick=[8], in_ci=[3, 14, 16])
def test_no_long_pipeline_outruns_its_hardware(seed):
    """The best plan often avoids the network, so this search must use every pool and 8 stages."""
    search = {"pipeline": 8, "every_cluster": True, "micro_batch": 1, "context": 1}
    question = training_question(seed) | {"search": search | {"sharding": "optimizer"}}
    question["job"]["framework"] = "megatron"
    result = pl.solve(question, gap=0.5)
    assert max(training_limits(question, result)) <= result.value * ROUNDING


@repeated("seed", SEEDS, quick=[2], in_ci=6)
def test_no_sharding_outruns_its_hardware(seed):
    question = sharding_question(seed)
    result = pl.solve(question)
    assert max(sharding_limits(question, result)) <= result.value * ROUNDING


@repeated("seed", SEEDS, quick=1, in_ci=4)
def test_no_routing_outruns_its_nics(seed):
    question = flow_question(seed)
    assert flow_limit(question) <= pl.solve(question).value * ROUNDING
