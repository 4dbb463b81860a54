"""Assigns the ranks of a training configuration to pools, and groups them into pipeline stages.

A *pool* is a named group of identical GPUs. `pools` gives the number of GPUs in each, and
`rank_pools[rank]` is the pool of a rank. A `Host` is a run of a stage's data-parallel replicas in
one pool, which it calls `cluster`. TP, CP and PP are the tensor, context and pipeline degrees.

Only a launch script that this project exported lists its `nodes`.
"""

from collections.abc import Mapping, Sequence
from itertools import groupby

from planner.formats.frameworks.configuration import Configuration, Node
from planner.models.base.errors import refuse
from planner.models.costs.layout import Layout
from planner.models.heterogeneous_training.input.pipeline_plan import Host, Stage

MOST_STAGES = 512


def pipeline_stages(
    layout: Layout, chunks: Sequence[int], rank_pools: Sequence[str], data: int
) -> tuple[Stage, ...]:
    """Return the stages of a pipeline with `data` replicas; `chunks` are numbers of layers."""
    # With interleaving, chunk c runs on stage c mod PP.
    stage_layers = [sum(chunks[stage :: layout.pipeline]) for stage in range(layout.pipeline)]
    if 0 in stage_layers or len(stage_layers) > MOST_STAGES:
        message = f"a plan has at most {MOST_STAGES} stages, and a layer in each"
        raise refuse("import-unsupported", message, "Divide the layers differently.")

    # Ranks are ordered by stage and then by replica. One replica of a stage has TP x CP ranks, and
    # counts as being in the pool of the first of them.
    replica_pools = rank_pools[:: layout.tensor * layout.context]
    return tuple(
        Stage(
            hosts=_hosts(replica_pools[stage * data : (stage + 1) * data]),
            layers=layers,
            tensor=layout.tensor,
            recompute=layout.recompute,
        )
        for stage, layers in enumerate(stage_layers)
    )


def pool_of_each_rank(configuration: Configuration, pools: Mapping[str, int]) -> list[str]:
    """Return the pool of each rank that the job uses."""
    exported = _exported_rank_pools(configuration.nodes)
    fits_pools = all(exported.count(pool) <= pools.get(pool, 0) for pool in set(exported))
    if exported and fits_pools:
        return exported

    # Otherwise, the ranks fill the pools in order.
    rank_pools = [pool for pool, gpus in pools.items() for _ in range(gpus)]

    # A script's GPU count is often a default that the launcher replaces, so all GPUs are preferred.
    is_measured_run = bool(configuration.step_time)
    if not is_measured_run and _can_use_all(configuration, len(rank_pools)):
        return rank_pools
    return rank_pools[: configuration.gpus]


def _exported_rank_pools(nodes: Sequence[Node]) -> list[str]:
    """Return the pool of each rank: node by node, except where a node lists its own ranks."""
    rank_pools = [node.pool for node in nodes for _ in range(node.gpus)]
    for node in nodes:
        for rank in node.ranks:
            rank_pools[rank] = node.pool
    return rank_pools


def _can_use_all(configuration: Configuration, gpus: int) -> bool:
    """Return whether the GPUs form whole replicas, among which the batch divides evenly."""
    layout = configuration.layout
    replicas, spare_gpus = divmod(gpus, layout.stage_gpus * layout.pipeline)
    batch = configuration.job.get("global_batch", 0)
    return spare_gpus == 0 and batch % (replicas * layout.micro_batch) == 0


def spread_pools(nodes: Sequence[Node], stages: Sequence[Stage]) -> tuple[str, ...]:
    """Return the pools of the stages whose ranks an exported script spreads over the nodes."""
    # Only a pool that holds a whole stage is considered.
    stage_pools = {stage.hosts[0].cluster for stage in stages if len(stage.hosts) == 1}
    spread = []
    for pool, pool_nodes in groupby(nodes, lambda node: node.pool):
        # If stages take consecutive GPUs instead, the ranks of a pool ascend from node to node.
        ranks = [rank for node in pool_nodes for rank in node.ranks]
        if pool in stage_pools and ranks != sorted(ranks):
            spread.append(pool)
    return tuple(spread)


def _hosts(replica_pools: Sequence[str]) -> tuple[Host, ...]:
    """Return one `Host` for each run of a stage's replicas that are in the same pool."""
    return tuple(
        Host(cluster=pool, replicas=len(list(run))) for pool, run in groupby(replica_pools)
    )
