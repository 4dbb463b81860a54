"""Python source that gives each process group its NCCL network, and the NICs of each pool.

If pools have different networks, such as InfiniBand within each and TCP between them, no value of
`NCCL_NET` suits all groups. The exported job therefore starts with up to two patches:

1. `_GROUPS` wraps PyTorch's creation of process groups, and names each group's network in its
   options, from the pools of its ranks.
2. `_SENDS` gives each pair of neighbouring pipeline ranks of Megatron-LM a group of its own, so
   that sends within a pool stay on RDMA. It relies on the first patch.

Both are templates for `str.format`, so literal braces are doubled.
"""

from collections.abc import Iterator
from itertools import groupby

from planner.formats.frameworks.launch.nccl import nccl_variables
from planner.formats.frameworks.launch.ranks import Launch
from planner.formats.options import Options
from planner.models.heterogeneous_training.simulation.transports import SOCKET

# `pools` is the index of each rank's pool, and `variables` has each pool's environment variables.
# `names[a][b]` is NCCL's network between pools a and b, or within one if a = b: `IB`, `Socket`, or
# `None` for a plugin. The patch wraps both ways of making a group: creating it and splitting it
# off.
_GROUPS = """
# The pools share no RDMA fabric, so each process group gets its NCCL network by its ranks.
import os

import torch.distributed as dist
from torch.distributed import device_mesh, distributed_c10d

POOL_OF_RANK = {pools}
NETWORK_BETWEEN_POOLS = {names}
VARIABLES_OF_POOL = {variables}

os.environ.pop("NCCL_NET", None)  # It overrides the network of every group.
os.environ["NCCL_COMM_SPLIT_SHARE_RESOURCES"] = "0"  # A split would keep its parent's network.
# NCCL prefers IP over InfiniBand, which the other pools cannot reach.
os.environ.setdefault("NCCL_SOCKET_IFNAME", "^ib,lo,docker,virbr")
os.environ.setdefault("NCCL_SOCKET_NTHREADS", "4")  # NCCL's advice for 100 Gbit/s.
os.environ.setdefault("NCCL_NSOCKS_PERTHREAD", "4")
create_group, split_group = distributed_c10d._new_process_group_helper, dist.split_group


def with_network(given, ranks, backend):
    if "nccl" not in backend:
        return given
    pools = sorted({{POOL_OF_RANK[rank] for rank in ranks}})
    pairs = [(a, b) for a in pools for b in pools if a < b] or [(pools[0], pools[0])]
    names = {{NETWORK_BETWEEN_POOLS[a][b] for a, b in pairs}}
    options = dist.ProcessGroupNCCL.Options()  # A copy, since groups may share the given one.
    if given is not None:
        options.config = given.config
        options.is_high_priority_stream = given.is_high_priority_stream
    if name := names.pop() if len(names) == 1 else "Socket":  # NCCL finds a plugin by itself.
        options.config.net_name = name
    return options


def create_on_network(size, rank, ranks, backend, *args, backend_options=None, **kwargs):
    if not ranks:  # The world group, which comes first.
        os.environ.update(VARIABLES_OF_POOL[POOL_OF_RANK[rank]])
    options = with_network(backend_options, ranks or range(size), backend)
    return create_group(size, rank, ranks, backend, *args, backend_options=options, **kwargs)


def split_on_network(parent_pg=None, split_ranks=(), timeout=None, pg_options=None, **kwargs):
    parent = parent_pg or dist.group.WORLD
    own = next((ranks for ranks in split_ranks if parent.rank() in ranks), [parent.rank()])
    ranks = [dist.get_global_rank(parent, rank) for rank in own]
    options = with_network(pg_options, ranks, dist.get_backend(parent))
    return split_group(parent_pg, split_ranks, timeout, options, **kwargs)


distributed_c10d._new_process_group_helper = create_on_network
dist.split_group = device_mesh.split_group = split_on_network
"""

# `stage_gpus` is the number of ranks in a pipeline stage, so rank r sends forward to r +
# `stage_gpus`. An *edge* is a pair of such neighbours. Without interleaving, Megatron-LM batches
# its sends and receives with a neighbour, and both directions use the group of (earlier rank, later
# rank). With interleaving they are issued one by one, and each uses the group of (sender,
# receiver).
_SENDS = """
# Megatron sends over the pipeline or world group, which take sockets also inside a pool.
# Each send gets a group of its two ranks instead.
from megatron.core import parallel_state
from megatron.core.pipeline_parallel import p2p_communication

STAGE_GPUS, IS_INTERLEAVED = {stage_gpus}, {is_interleaved}
initialize, batched = parallel_state.initialize_model_parallel, p2p_communication._batched_p2p_ops
create, edge_groups, pipeline_settings = parallel_state.create_group, {{}}, {{}}


def create_and_remember(*args, **kwargs):
    if kwargs.get("group_desc") == "PIPELINE_MODEL_PARALLEL_GROUP":  # Its timeout and options.
        pipeline_settings.update(kwargs, group_desc="PIPELINE_EDGE")
    return create(*args, **kwargs)


def initialize_with_edges(*args, **kwargs):
    groups = initialize(*args, **kwargs)
    world = dist.get_world_size()
    steps = [STAGE_GPUS, -STAGE_GPUS] if IS_INTERLEAVED else [STAGE_GPUS]  # Directions overlap.
    edges = {{(rank, (rank + step) % world) for rank in range(world) for step in steps}}
    for edge in sorted(edges):
        edge_groups[edge] = create(list(edge), **pipeline_settings)
    return groups


def batched_on_edge(*, group, **given):
    # Without interleaving, each batch is with one neighbour.
    is_next = given["tensor_send_next"] is not None or given["tensor_recv_next"] is not None
    first = dist.get_rank() if is_next else given["prev_pipeline_rank"]
    return batched(group=edge_groups.get((first, first + STAGE_GPUS)), **given)


def unbatched_on_edges(*, group, **given):
    even = "send_next", "recv_prev", "send_prev", "recv_next"
    odd = "recv_prev", "send_next", "recv_next", "send_prev"
    rank, requests = dist.get_rank(), {{}}
    for name in odd if group.rank() % 2 else even:  # Megatron's order, which avoids deadlock.
        tensor, peer = given["tensor_" + name], given[name[-4:] + "_pipeline_rank"]
        if tensor is not None and name.startswith("send"):
            requests[name] = dist.isend(tensor, peer, edge_groups[rank, peer])
        elif tensor is not None:
            requests[name] = dist.irecv(tensor, peer, edge_groups[peer, rank])
    return requests


parallel_state.create_group = create_and_remember
parallel_state.initialize_model_parallel = initialize_with_edges
p2p_communication._p2p_ops = unbatched_on_edges  # Only the interleaved schedule calls it.
if not IS_INTERLEAVED:
    p2p_communication._batched_p2p_ops = batched_on_edge
"""


def pool_variables(launch: Launch, options: Options) -> dict[str, dict[str, str]]:
    """Return the environment variables that select the NICs of each pool, in rank order.

    Raises `CapabilityError` if NCCL cannot give the plan the networks that it assumes.
    """
    launch.check_networks()
    variables_by_pool = {}
    for cluster_index in launch.used_clusters:
        variables: dict[str, str] = {}
        for nic in launch.costs.transports.nics(cluster_index).values():
            variables |= nccl_variables(nic, options)
            if nic.protocol == "tcp" and nic.devices:
                variables["GLOO_SOCKET_IFNAME"] = nic.devices[0]
        variables_by_pool[launch.view.clusters[cluster_index].name] = variables
    return variables_by_pool


def nic_notes(launch: Launch) -> Iterator[str]:
    """Yield a note for each pool in which NCCL might take RDMA NICs that the plan does not use."""
    transports = launch.costs.transports
    if len(launch.used_clusters) == 1 and not transports.leaves_node(launch.used_clusters[0]):
        return

    # NCCL's network `IB` takes all InfiniBand and RoCE devices of a node.
    for index, pool in zip(launch.used_clusters, launch.used_pools, strict=True):
        has_choice = sum(nic.nccl_network == "IB" for nic in pool.nics) > 1
        for (network, fabric), nic in transports.nics(index).items():
            if has_choice and network == "IB" and not nic.devices:
                yield (
                    f"In pool {pool.name}, set NCCL_IB_HCA to the NICs on `{fabric}`, or give "
                    "their `devices`."
                )


def group_patch(launch: Launch, options: Options, notes: list[str]) -> str:
    """Return the patch `_GROUPS`, or an empty text if it is not needed; advice goes to `notes`."""
    transports = launch.costs.transports
    variables_by_pool = pool_variables(launch, options)
    notes.extend(nic_notes(launch))
    if not transports.is_mixed:  # One network serves all groups.
        return ""

    variables = list(variables_by_pool.values())
    if not all("NCCL_SOCKET_IFNAME" in each for each in variables):
        notes.append(
            "Set NCCL_SOCKET_IFNAME and GLOO_SOCKET_IFNAME to the interface that joins the pools, "
            "or give `devices` for their TCP NICs."
        )

    # Write the index of each rank's pool as a list expression, such as `[0] * 16 + [1] * 8`.
    pool_names = list(variables_by_pool)
    runs = groupby(pool_names.index(rank.cluster) for rank in launch.ranks())
    pools = " + ".join(f"[{pool}] * {len(list(run))}" for pool, run in runs)
    return _GROUPS.format(pools=pools, names=transports.names, variables=variables)


def send_patch(launch: Launch) -> str:
    """Return the patch `_SENDS`, or an empty text unless networks are mixed and sends use RDMA."""
    transports = launch.costs.transports
    # `sends` is the set of networks that connect neighbouring pipeline stages.
    sends_only_over_tcp = transports.sends <= {SOCKET}
    if not transports.is_mixed or sends_only_over_tcp:
        return ""
    is_interleaved = launch.plan.interleave > 1
    return _SENDS.format(stage_gpus=launch.layout().stage_gpus, is_interleaved=is_interleaved)
