"""Rebalances in SGLang after its own `load_plugins`; see plugin_cases.py for the argument.

The model, the recorder of loads and torchvision are stand-ins.
"""

# ruff: noqa: E402
import contextlib
import logging
import sys
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import numpy as np
import torch
import transformers
from plugin_cases import balance, even_loads, expert_weights, run_cases

# SGLang's model configurations import torchvision, which no code under test uses.
if not transformers.utils.is_torchvision_available():
    for name in ("", ".io", ".transforms", ".transforms.functional", ".transforms.v2"):
        sys.modules[f"torchvision{name}"] = mock.MagicMock()
# Needed for `lp` dispatch only, and it imports the GPU kernels.
sys.modules["sglang.srt.model_executor.model_runner_components.moe_ep_setup"] = mock.MagicMock()

from sglang.srt.arg_groups import parallel_hook  # noqa: F401  Slow, so once for all forks.
from sglang.srt.elastic_ep import elastic_ep
from sglang.srt.eplb import eplb_manager, expert_location, expert_location_updater
from sglang.srt.plugins import load_plugins
from sglang.srt.runtime_context import get_context

Metadata = expert_location.ExpertLocationMetadata


@contextlib.contextmanager
def started(case):
    """Load the plug-ins and yield the tables of a server that has just started."""
    load_plugins()
    logging.basicConfig(level=logging.INFO, force=True)
    *_, layers, experts = case.windows.shape
    settings = {
        "device": "cpu",
        "tp_size": case.gpus,
        "ep_size": case.gpus,
        "nnodes": case.nodes,
        "ep_num_redundant_experts": case.slots - experts,
        "moe_a2a_backend": "deepep",
        "ep_dispatch_algorithm": "dynamic",
        "eplb_rebalance_num_iterations": 2,
        "expert_distribution_recorder_buffer_size": 2,
    }
    elastic_ep.ElasticEPStateManager.healthy_rank_state = lambda: torch.ones(case.gpus, dtype=int)
    config = expert_location.ModelConfigForExpertLocation
    sizes = config(layers, experts, case.groups)
    with (
        get_context().override_server_args(**settings | case.settings),
        mock.patch.object(config, "from_model_config", return_value=sizes),
    ):
        rank = torch.distributed.get_rank()
        tables = expert_location.compute_initial_expert_location_metadata(None, rank)
        expert_location.set_global_expert_location_metadata(tables)
        yield tables


def received(loads, tables):
    """Return [layers, gpus] if all ranks send equal parts of the loads."""
    slots, gpus = tables.logical_to_all_physical_map, tables.ep_size
    if tables.logical_to_rank_dispatch_physical_map is None:
        return even_loads(loads, slots, tables.logical_to_all_physical_map_num_valid, gpus)
    slots = slots[..., : tables.logical_to_all_physical_map_num_valid.max()]  # Saves time.
    total = np.zeros((len(loads), gpus))
    for rank in range(gpus):
        slot = expert_location.compute_logical_to_rank_dispatch_physical_map(
            slots, gpus, tables.num_physical_experts, rank
        )
        gpu = slot.numpy() // tables.num_local_physical_experts
        np.add.at(total, (np.arange(len(loads))[:, None], gpu), loads / gpus)
    return total


def replay(case):
    with started(case) as tables:
        maps, balances = [tables.physical_to_logical_map.tolist()], []
        for window, following in zip(case.windows, case.windows[1:], strict=False):
            new = Metadata.init_by_eplb(None, torch.tensor(window, dtype=torch.int32))
            tables.update(new, list(range(tables.num_layers)))
            maps.append(tables.physical_to_logical_map.tolist())
            balances.append(balance(received(following.sum(axis=0), tables)))
    return {"maps": maps, "balances": balances}


def serve(case):
    """Step `EPLBManager`, which updates one layer per pass, and let it transfer the weights."""
    rank = torch.distributed.get_rank()
    case.settings["eplb_rebalance_layers_per_chunk"] = 1
    recorder = mock.patch.object(eplb_manager, "get_global_expert_distribution_recorder").start()()
    transfers = mock.patch.object(
        expert_location_updater, "P2POp", side_effect=expert_location_updater.P2POp
    ).start()
    mock.patch("torch.get_device_module").start()
    with started(case) as tables, eplb_manager.get_parallel().override(tp_rank=rank):
        weights = expert_weights(tables.physical_to_logical_map, rank, case.gpus)
        by_layer = {layer: [each] for layer, each in enumerate(weights)}
        manager = eplb_manager.EPLBManager(
            model_config=None,
            get_model=lambda: SimpleNamespace(routed_experts_weights_of_layer=by_layer),
            get_expert_location_updater=expert_location_updater.ExpertLocationUpdater,
            get_expert_backup_client=lambda: None,
            get_weight_updater=mock.MagicMock,
        )
        maps = [tables.physical_to_logical_map.tolist()]
        for window in case.windows:
            recorder.dump_record.return_value = {
                "logical_count": torch.tensor(window, dtype=torch.int32),
                "average_utilization_rate_over_window": None,
            }
            for _ in manager.rebalance():
                pass
            assert weights.equal(expert_weights(tables.physical_to_logical_map, rank, case.gpus))
            maps.append(tables.physical_to_logical_map.tolist())
    fetched = sum(call.kwargs["op"] is torch.distributed.irecv for call in transfers.mock_calls)
    return {"maps": maps, "fetched": fetched}


run_cases(Path(sys.argv[1]), replay, serve)
