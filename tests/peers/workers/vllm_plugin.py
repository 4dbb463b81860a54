"""Rebalances in vLLM after its own `load_general_plugins`; see plugin_cases.py for the argument.

The model, the group coordinator, and the accelerator's streams and events are stand-ins.
"""

# ruff: noqa: E402
import functools
import sys
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import torch
from plugin_cases import balance, even_loads, expert_weights, run_cases
from server_flags import MissingPackages
from transformers.utils import is_torchvision_available

is_torchvision_available()  # Cached, so that transformers does not take the mock for real.
sys.meta_path.append(MissingPackages())

import itertools

from vllm import config
from vllm.distributed.eplb import async_worker, eplb_state
from vllm.distributed.eplb.eplb_communicator import TorchDistNcclEplbCommunicator
from vllm.distributed.eplb.policy import EplbStats
from vllm.distributed.eplb.policy_process import EplbPolicyProcess
from vllm.logger import configure_logging
from vllm.plugins import load_general_plugins


def started(case):
    """Load the plug-ins and return the state of a server, and its first map."""
    configure_logging(config.LoggingConfig())
    load_general_plugins()
    eplb_state.PIN_MEMORY = False
    mock.patch("torch.Event", **{"return_value.elapsed_time.return_value": 0}).start()
    _, steps, layers, experts = case.windows.shape
    parallel = config.ParallelConfig()
    parallel.eplb_config = config.EPLBConfig(
        window_size=steps,
        step_interval=steps,
        use_async=case.settings.get("use_async", True),
        communicator="torch_nccl",  # Plain `torch.distributed`, so it also runs over gloo.
    )
    parallel.enable_fault_tolerance = case.settings.get("enable_fault_tolerance", False)
    with mock.patch("vllm.config.vllm._current_vllm_config", mock.Mock(parallel_config=parallel)):
        state = eplb_state.EplbState(parallel, torch.device("cpu"))
    first = state.build_initial_global_physical_to_logical_map(experts, case.slots - experts)
    return state, torch.tensor([first] * layers)


def replay(case):
    state, placement = started(case)
    is_async = state.parallel_config.eplb_config.use_async
    policy = EplbPolicyProcess(state.policy) if is_async else state.policy
    maps, balances = [placement.tolist()], []
    totals = case.windows.sum(axis=1)
    for total, following in itertools.pairwise(totals):
        # Elastic EP pads the map of a server that grows with -1.
        gpus = case.settings.get("scale_to", case.gpus)
        slots = case.slots // case.gpus * gpus
        padding = (0, max(slots - placement.shape[1], 0))
        placement = torch.nn.functional.pad(placement, padding, value=-1)
        stats = EplbStats(torch.tensor(total), slots, case.groups, case.nodes, gpus)
        placement = policy.rebalance_experts(stats, placement)
        tables = eplb_state.compute_logical_maps(placement, total.shape[1])
        maps.append(placement.tolist())
        balances.append(balance(even_loads(following, *tables, gpus)))
    return {"maps": maps, "balances": balances}


def join_groups(case):
    """Give the engine's thread and its background thread a group of all ranks each."""
    for name in ("get_ep_group", "get_eplb_group"):
        group = torch.distributed.new_group()
        coordinator = SimpleNamespace(
            device_group=group,
            cpu_group=group,
            world_size=case.gpus,
            rank_in_group=group.rank(),
            cpu_all_reduce_=lambda tensor, group=group: group.allreduce(tensor).wait(),
        )
        mock.patch.object(eplb_state, name, return_value=coordinator).start()
    async_worker.get_eplb_group = eplb_state.get_eplb_group
    eplb_state.get_node_count = lambda: case.nodes


def serve(case):
    """Step `EplbState` through a profile run and the windows, and let it transfer the weights."""
    rank = torch.distributed.get_rank()
    state, first = started(case)
    join_groups(case)
    *_, layers, experts = case.windows.shape
    weights = expert_weights(first, rank, case.gpus)
    model = mock.Mock(
        num_moe_layers=layers,
        num_routed_experts=experts,
        num_logical_experts=experts,
        num_physical_experts=case.slots,
        num_redundant_experts=case.slots - experts,
        num_expert_groups=case.groups,
        expert_weights=[[each] for each in weights],
        moe_layers=[],
        initial_physical_to_logical_map=None,
    )
    with mock.patch.object(eplb_state, "hash_config_cached", return_value="model"):
        state.add_model(model, None, "model")
    tables = state.model_states["model"]
    fetches = mock.patch.object(
        TorchDistNcclEplbCommunicator,
        "add_recv",
        autospec=True,
        side_effect=TorchDistNcclEplbCommunicator.add_recv,
    ).start()
    state.device_index = 0
    mock.patch("torch.Stream", return_value=None).start()
    mock.patch("torch.accelerator.set_device_index").start()
    # On a busy machine, the subprocess needs more than vLLM's 60 s to import vLLM.
    async_worker.EplbPolicyProcess = functools.partial(async_worker.EplbPolicyProcess, timeout=400)
    state.start_async_loop()
    state.step(is_dummy=True, is_profile=True)
    state.expert_rearrangement_step = 0
    maps = [first.tolist()]
    for window in case.windows:
        for loads in torch.tensor(window, dtype=torch.int32):
            if rank == 0:  # The engine adds up the ranks' counts, and those of the replicas.
                tables.expert_load_pass.scatter_(1, tables.logical_to_physical_map[..., 0], loads)
            state.step()
        while tables.rebalanced:
            state.expert_rearrangement_step = -1  # Avoids warnings that the transfer is late.
            state.step(is_dummy=True)
        assert weights.equal(expert_weights(tables.physical_to_logical_map, rank, case.gpus))
        maps.append(tables.physical_to_logical_map.tolist())
    state.stop_async_loop()
    return {"maps": maps, "fetched": fetches.call_count}


run_cases(Path(sys.argv[1]), replay, serve)
