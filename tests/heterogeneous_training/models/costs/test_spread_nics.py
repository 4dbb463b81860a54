"""Invariants of random plans whose stages share nodes, checked on the ranks that they export.

No step is shorter than the time in which the busiest NICs of a node move their bytes. These bytes
are counted here from GPU to GPU, without the evaluator's formulas.
"""

import ast
import json
import math
import re
from collections import Counter, defaultdict
from random import Random

import pytest
from launch_plans import job
from repeats import repeated

import planner as pl

HIDDEN, FEED_FORWARD, VOCABULARY, EXPERTS = 512, 1024, 8192, 4
ACTIVATION_BYTES, PARAMETER_BYTES, GRADIENT_BYTES = 2, 2, 4
CAMPUS = "campus"
"""The only fabric between pools."""

SEEDS = repeated("seed", range(100), quick=3, in_ci=40)


def random_layout(draw):
    """Return the TP degree and the other degrees of a plan."""
    tensor = draw.choice([1, 1, 2, 4])
    degrees = {
        "data": draw.choice([1, 2, 3, 4, 5, 6, 8, 12]),
        "context": draw.choice([1, 1, 2]),
        "interleave": draw.choice([1, 1, 2, 3]),
        "sharding": draw.choice(["none", "optimizer", "optimizer"]),
    }
    feature = draw.choice(["dense", "dense", "experts", "fsdp", "hsdp"])
    if feature == "experts":
        degrees["expert"] = draw.choice([2, 4])
    if feature in ("fsdp", "hsdp"):
        degrees["sharding"] = draw.choice(["gradients", "parameters"])
    if feature == "hsdp":
        degrees["shard_group"] = draw.choice([2, 4])
        degrees["data"] = degrees["shard_group"] * draw.choice([2, 3])
    return tensor, degrees


def random_nics(draw, fabric, protocol, rates):
    """Return NICs that are slow enough to set the pace of the small model."""
    return {
        "fabric": fabric,
        "protocol": protocol,
        "count": draw.choice([1, 1, 2, 4]),
        "bandwidth": f"{draw.choice(rates)} MB/s",
        "efficiency": 1,
        "latency": "0 s",
    }


def random_pool(draw, name, gpus):
    """Return a pool with at least so many GPUs; one in four has no fabric of its own."""
    gpus_per_node = draw.choice([4, 8, 8])
    nodes = math.ceil(gpus / gpus_per_node) + draw.choice([0, 0, 0, 1, 2])
    nics = [random_nics(draw, CAMPUS, "tcp", [1, 4, 4])]
    if draw.random() < 0.75:
        nics.append(random_nics(draw, f"ib_{name}", "ib", [5, 5, 20, 10_000]))
    return {
        "name": name,
        "nodes": nodes,
        "gpus_per_node": gpus_per_node,
        "nics": nics,
        "hosts": [f"{name}{node}" for node in range(nodes)],
    }


def random_question(draw):
    """Return an instance and a plan, which may be invalid."""
    tensor, degrees = random_layout(draw)
    names = list("abcd"[: draw.choice([2, 3, 4])])
    route = [name for name in names for _ in range(draw.choice([1, 2, 3, 4]))]
    if draw.random() < 0.25:  # The pipeline leaves pools and returns to them.
        draw.shuffle(route)
    stages = [
        {
            "hosts": [{"cluster": name}],
            "tensor": tensor,
            "layers": degrees["interleave"] * draw.choice([1, 2]),
        }
        for name in route
    ]
    spread = sorted(draw.sample(names, draw.randint(1, len(names))))
    plan = {"kind": "pipeline", "stages": stages, "spread": spread, **degrees}

    model = {
        "layers": sum(stage["layers"] for stage in stages),
        "hidden": HIDDEN,
        "heads": 8,
        "feed_forward": FEED_FORWARD,
        "gated": True,
        "vocabulary": VOCABULARY,
        "sequence": draw.choice([128, 2048]),
        "tied": draw.random() < 0.3,
    }
    if "expert" in degrees:
        model |= {"experts": EXPERTS, "experts_per_token": 2}
    uses_fsdp = degrees["sharding"] in ("gradients", "parameters")
    # With few micro-batches the gradients dominate, with many the activations.
    micro_batches = len(stages) * draw.choice([1, 2, 12])
    instance = job(
        model,
        global_batch=degrees["data"] * micro_batches,
        overlap_gradients=draw.random() < 0.5,
        framework="torchtitan" if uses_fsdp else "megatron",
    )
    gpu = instance["clusters"][0]["gpu"]
    stage_gpus = tensor * degrees["context"] * degrees["data"]
    pools = [random_pool(draw, name, route.count(name) * stage_gpus) for name in names]
    instance |= {"schema_version": 2, "clusters": [pool | {"gpu": gpu} for pool in pools]}
    instance["search"] |= {"spread_stages": True, "context": [1, 2]}
    return instance, plan


def straddling_question(draw):
    """Return a question whose consecutive stages begin and end inside nodes, in two pools."""
    instance, plan = random_question(draw)
    plan["spread"] = []
    gpus_per_node = instance["clusters"][0]["gpus_per_node"]
    nics = [random_nics(draw, CAMPUS, "tcp", [1, 4])]

    # The first pool ends within some stage, which then continues in the second.
    replica_gpus = plan["stages"][0]["tensor"] * plan["context"]
    replicas = plan["data"] * len(plan["stages"])
    in_first = draw.choice([replicas, draw.randint(1, replicas)])
    for index, stage in enumerate(plan["stages"]):
        own = min(max(in_first - index * plan["data"], 0), plan["data"])
        shares = {"a": own, "b": plan["data"] - own}
        stage["hosts"] = [{"cluster": name, "replicas": n} for name, n in shares.items() if n]

    nodes = math.ceil(replicas * replica_gpus / gpus_per_node)
    instance["clusters"] = [
        pool
        | {"nodes": nodes, "gpus_per_node": gpus_per_node, "nics": nics}
        | {"hosts": [f"{pool['name']}{node:03}" for node in range(nodes)]}
        for pool in instance["clusters"][:2]
    ]
    return instance, plan


def valid_question(seed, random_question=random_question):
    """Return an instance, a plan without violations and its result."""
    draw = Random(seed)
    for _ in range(100):
        instance, plan = random_question(draw)
        result = pl.evaluate(instance, plan)
        if not result.violations:
            return instance, plan, result
    raise AssertionError(result.violations)


def exported_ranks(result, folder):
    (path,) = pl.export(result, "rank-table", folder / "ranks.json")
    return json.loads(path.read_text())["ranks"]


def grouped(ranks, key):
    groups = defaultdict(list)
    for rank in ranks:
        groups[key(rank)].append(rank)
    return list(groups.values())


def pipeline_transfers(instance, plan, ranks):
    """Yield sender, receiver and bytes of the activations and their gradients in a step."""
    stages = len(plan["stages"])
    stage_gpus = len(ranks) // stages
    tokens = instance["training"]["global_batch"] * instance["model"]["sequence"]
    size = tokens * HIDDEN * ACTIVATION_BYTES / stage_gpus
    for pipeline in grouped(ranks, lambda rank: rank["rank"] % stage_gpus):
        for chunk in range(1, stages * plan["interleave"]):
            earlier, later = pipeline[(chunk - 1) % stages], pipeline[chunk % stages]
            yield earlier, later, size
            yield later, earlier, size


def ring_transfers(members, size):
    """Yield the transfers of one pass round a ring that visits each node once."""
    ring = sorted(members, key=lambda rank: rank["host"])
    for position, receiver in enumerate(ring):
        # A member receives every shard but one.
        yield ring[position - 1], receiver, size - size / len(ring)


def reduced_weights(plan, stage, members):
    """Yield each group of a stage that holds the same weights, and how many one member holds."""
    layers, tensor = plan["stages"][stage]["layers"], plan["stages"][stage]["tensor"]
    weights = layers * 4 * HIDDEN * HIDDEN
    if stage in (0, len(plan["stages"]) - 1):
        weights += VOCABULARY * HIDDEN

    mlp_weights = layers * 3 * HIDDEN * FEED_FORWARD
    if "expert" in plan:
        for group in grouped(members, lambda rank: rank["rank"] % plan["expert"]):
            yield group, mlp_weights * EXPERTS / plan["expert"]
    else:
        weights += mlp_weights

    # HSDP reduces each shard with the other shard groups.
    slices = tensor * plan.get("shard_group", 1)
    for group in grouped(members, lambda rank: rank["rank"] % slices):
        yield group, weights / slices


def gradient_transfers(instance, plan, ranks):
    """Yield the transfers of the data-parallel reductions and of a tied embedding."""
    # After the reduce-scatter, a sharded optimizer gathers weights instead of gradients.
    gathered_bytes = GRADIENT_BYTES if plan["sharding"] == "none" else PARAMETER_BYTES
    stages = grouped(ranks, lambda rank: rank["stage"])
    for stage, members in enumerate(stages):
        for group, weights in reduced_weights(plan, stage, members):
            yield from ring_transfers(group, weights * (GRADIENT_BYTES + gathered_bytes))

    if instance["model"]["tied"]:
        size = VOCABULARY * HIDDEN * GRADIENT_BYTES / plan["stages"][0]["tensor"]
        for first, last in zip(stages[0], stages[-1], strict=True):
            yield first, last, size
            yield last, first, size


def node_rate(nics):
    """Return the B/s of a node's NICs on one fabric."""
    return nics["count"] * 1e6 * int(nics["bandwidth"].removesuffix(" MB/s"))


def nic_seconds(instance, transfers):
    """Return how long the NICs are busy, by node, fabric and direction."""
    rates = {
        pool["name"]: {nic["fabric"]: node_rate(nic) for nic in pool["nics"]}
        for pool in instance["clusters"]
    }
    seconds = Counter()
    for sender, receiver, size in transfers:
        if sender["host"] == receiver["host"]:
            continue
        fabric = CAMPUS
        if sender["cluster"] == receiver["cluster"]:
            own = rates[sender["cluster"]]
            fabric = max(own, key=own.get)
        for direction, rank in (("out", sender), ("in", receiver)):
            seconds[rank["host"], fabric, direction] += size / rates[rank["cluster"]][fabric]
    return seconds


@pytest.mark.exhaustive
@SEEDS
def test_no_spread_plan_beats_its_nics(seed, tmp_path):
    instance, plan, result = valid_question(seed)
    ranks = exported_ranks(result, tmp_path)
    sends = list(pipeline_transfers(instance, plan, ranks))
    assert result.value >= max(nic_seconds(instance, sends).values())

    seconds = nic_seconds(instance, [*sends, *gradient_transfers(instance, plan, ranks)])
    assert result.value >= max(seconds.values())


@SEEDS
def test_no_plan_that_straddles_nodes_beats_its_nics(seed, tmp_path):
    instance, plan, result = valid_question(seed, straddling_question)
    ranks = exported_ranks(result, tmp_path)
    sends = pipeline_transfers(instance, plan, ranks)
    seconds = nic_seconds(instance, [*sends, *gradient_transfers(instance, plan, ranks)])
    assert result.value >= max(seconds.values(), default=0)


# In these seeds, rings and the exchange of a tied embedding compete for the same NICs.
@repeated("seed", [1123, 2344, 1362, 1456, 2341, 2511, 2547, 2630, 2661], quick=2, in_ci=9)
def test_a_tied_embedding_shares_the_only_nic_of_a_node(seed, tmp_path):
    draw = Random(seed)
    instance, plan = random_question(draw)
    plan["spread"] = [pool["name"] for pool in instance["clusters"]]
    for pool in instance["clusters"]:
        pool["nics"] = [pool["nics"][0] | {"count": 1, "bandwidth": "1 MB/s"}]
    batches = len(plan["stages"]) * draw.choice([1, 2, 4])
    instance["training"]["global_batch"] = plan["data"] * batches
    assert instance["model"]["tied"]

    result = pl.evaluate(instance, plan)
    ranks = exported_ranks(result, tmp_path)
    sends = pipeline_transfers(instance, plan, ranks)
    seconds = nic_seconds(instance, [*sends, *gradient_transfers(instance, plan, ranks)])
    assert result.value >= max(seconds.values())


def local_group_sizes(plan):
    """Return how many consecutive ranks a TP group, its CP peers, EP and HSDP each span."""
    tensor = plan["stages"][0]["tensor"]
    shard_gpus = tensor * plan.get("shard_group", 1)
    return [tensor, tensor * plan["context"], plan.get("expert", 1), shard_gpus]


def nodes_of(ranks):
    return {rank["host"] for rank in ranks}


@SEEDS
def test_stages_are_on_as_many_nodes_as_their_groups_allow(seed, tmp_path):
    instance, plan, result = valid_question(seed)
    ranks = exported_ranks(result, tmp_path)
    pools = {pool["name"]: pool for pool in instance["clusters"]}
    sizes = local_group_sizes(plan)

    # Every rank has a GPU of its own, and that GPU exists.
    stage_gpus = plan["data"] * plan["context"] * plan["stages"][0]["tensor"]
    gpus = {(rank["host"], rank["gpu"]) for rank in ranks}
    assert len(gpus) == len(ranks) == stage_gpus * len(plan["stages"])
    for members in grouped(ranks, lambda rank: rank["cluster"]):
        pool = pools[members[0]["cluster"]]
        assert len(nodes_of(members)) <= pool["nodes"]
        assert max(rank["gpu"] for rank in members) < pool["gpus_per_node"]

    stages = grouped(ranks, lambda rank: rank["stage"])
    for stage, members in zip(plan["stages"], stages, strict=True):
        name = stage["hosts"][0]["cluster"]
        assert {rank["cluster"] for rank in members} == {name}
        if name not in plan["spread"]:
            continue
        for size in sizes:
            for first in range(0, stage_gpus, size):
                assert len(nodes_of(members[first : first + size])) == 1
        assert len(nodes_of(members)) == min(pools[name]["nodes"], stage_gpus // max(sizes))


@pytest.mark.exhaustive
@SEEDS
def test_the_launch_file_gives_each_gpu_its_rank_of_the_table(seed, tmp_path):
    instance, _, result = valid_question(seed)
    ranks = exported_ranks(result, tmp_path)
    framework = instance["training"]["framework"]
    name = "launch.sh" if framework == "megatron" else "recipe.py"
    (script,) = pl.export(result, framework, tmp_path / name)
    (host_file,) = pl.export(result, "hostfile", tmp_path / "hosts")
    lines = [line.split(" slots=") for line in host_file.read_text().splitlines()]

    # Without a table, torchrun numbers the GPUs in the order of the hosts.
    gpus = [(host, gpu) for host, slots in lines for gpu in range(int(slots))]
    numbers = range(len(gpus))
    if table := re.search(r"RANKS_BY_NODE = (\[.*?\n\])", script.read_text(), re.DOTALL):
        rows = ast.literal_eval(table[1])
        assert [len(row) for row in rows] == [int(slots) for _, slots in lines]
        numbers = [number for row in rows for number in row]
    planned = {(rank["host"], rank["gpu"]): rank["rank"] for rank in ranks}
    assert dict(zip(gpus, numbers, strict=True)) == planned
    assert all(lines[rank["node_rank"]][0] == rank["host"] for rank in ranks)
