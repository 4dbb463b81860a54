"""Reports the NCCL network that an exported entry point or recipe gives each group and each send.

NCCL is not run: a group that asks for it is recorded, and made with gloo or the fake backend.
"""

import json
import os
from types import SimpleNamespace

import torch
from megatron.core import parallel_state
from megatron_setup import validated
from megatron_steps import iterate
from ranks import run_ranks
from reports import report_each
from torch import distributed
from torch.distributed import distributed_c10d
from torch.testing._internal.distributed.fake_pg import FakeStore

GROUPS, SENDS, NETWORK_OF = [], set(), {}


class Options:
    """For builds of PyTorch without NCCL. Like the C++ struct, `config` is assigned by value."""

    def __init__(self, is_high_priority_stream=False):
        self.is_high_priority_stream = is_high_priority_stream
        self.config = SimpleNamespace(net_name=None, max_ctas=None)

    def __setattr__(self, name, value):
        vars(self)[name] = SimpleNamespace(**vars(value)) if name == "config" else value


def record_groups(stand_in):
    """Replace NCCL by another backend, underneath the exported source."""
    create, send = distributed_c10d._new_process_group_helper, distributed.ProcessGroup.send

    def recorded(size, rank, ranks, backend, *args, backend_options=None, **kwargs):
        group, store = create(size, rank, ranks, distributed.Backend(stand_in), *args, **kwargs)
        if backend == "nccl":
            config = backend_options.config if backend_options else None
            network = NETWORK_OF[group] = config and config.net_name
            found = {"ranks": ranks or list(range(size)), "name": kwargs["group_desc"]}
            found["timeout"] = str(kwargs["timeout"])
            GROUPS.append(found | {"network": network, "max_ctas": config and config.max_ctas})
            if store is not None:
                distributed_c10d._world.pg_map[group] = backend, store
        return group, store

    def recorded_send(group, tensors, peer, tag):
        receiver = distributed.get_global_rank(group, peer)
        SENDS.add((distributed.get_rank(), receiver, NETWORK_OF[group]))
        return send(group, tensors, peer, tag)

    if not distributed.is_nccl_available():
        distributed.ProcessGroupNCCL = SimpleNamespace(Options=Options)
    distributed_c10d._new_process_group_helper = recorded
    distributed.ProcessGroup.send = recorded_send


def groups_of(args):
    """Return all groups that Megatron-Core creates, as its last rank sees them."""
    world = args.world_size
    distributed.init_process_group("nccl", store=FakeStore(), rank=world - 1, world_size=world)
    parallel_state.initialize_model_parallel(
        args.tensor_model_parallel_size,
        args.pipeline_model_parallel_size,
        args.virtual_pipeline_model_parallel_size,
        context_parallel_size=args.context_parallel_size,
        expert_model_parallel_size=args.expert_model_parallel_size,
        expert_tensor_parallel_size=args.expert_tensor_parallel_size,
        num_distributed_optimizer_instances=args.num_distributed_optimizer_instances,
        distributed_timeout_minutes=120,
        nccl_communicator_config_path=args.nccl_communicator_config_path,
    )
    distributed.new_group(group_desc="WITHOUT_OPTIONS")
    variables = {name: x for name, x in os.environ.items() if name.startswith(("NCCL", "GLOO"))}
    return {"groups": GROUPS, "environment": variables}


def step(args, path):
    torch.manual_seed(0)
    iterate(args, path.with_suffix(".losses"))
    write_sends(path)


def titan_sends(path):
    """Send along each edge of a pipeline, over the groups that TorchTitan has PyTorch split."""
    from torch.distributed.pipelining._p2p import _build_p2p_edge_groups

    stages = {stage: stage for stage in range(distributed.get_world_size())}
    edges, _ = _build_p2p_edge_groups(None, stages, torch.device("cpu"))
    for (sender, receiver), group in sorted(edges.items()):
        if sender == distributed.get_rank():
            distributed.send(torch.zeros(1), receiver, group)
        else:
            distributed.recv(torch.zeros(1), sender, group)
    write_sends(path)


def record_splits():
    split = distributed.split_group

    def recorded(parent, ranks, timeout, options, **kwargs):
        group = split(parent, ranks, timeout, **kwargs)
        NETWORK_OF[group] = options.config.net_name
        return group

    distributed.split_group = recorded
    distributed.get_backend_config = lambda group: "cpu:gloo"


def write_sends(path):
    everyone = [None] * distributed.get_world_size()
    distributed.all_gather_object(everyone, SENDS)
    if distributed.get_rank() == 0:
        path.with_suffix(".sends").write_text(json.dumps(sorted(set().union(*everyone))))


def report(path):
    if path.suffix == ".py":
        record_groups("gloo")
        record_splits()
        exec(path.read_text(encoding="utf-8"), {})
        run_ranks(titan_sends, 4, path, backend="nccl")
        return {"sends": json.loads(path.with_suffix(".sends").read_text())}
    command = json.loads(path.read_text(encoding="utf-8"))
    record_groups("gloo" if command.get("runs") else "fake")
    args, _ = validated(command)
    if not command.get("runs"):
        return groups_of(args)
    run_ranks(step, args.world_size, args, path, backend="nccl")
    return {x: json.loads(path.with_suffix(f".{x}").read_text()) for x in ("sends", "losses")}


report_each(report)
