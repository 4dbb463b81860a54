"""Counts the collectives of plain FSDP2 under the settings of a TorchTitan recipe.

It needs only PyTorch. The recipe is read, not run: units and calls follow TorchTitan 0.5's trainer
for a plan without a pipeline or a chunked loss. FILE.units lists the parameters of each
unit. The process group is a fake one, which sends nothing.
"""

import ast
import json
from contextlib import suppress

import torch
from collectives import Collectives
from reports import report_each
from torch import distributed, nn
from torch.distributed.fsdp import MixedPrecisionPolicy, fully_shard
from torch.testing._internal.distributed.fake_pg import FakeStore


class Unit(nn.Module):
    def __init__(self, parameters):
        super().__init__()
        self.weight = nn.Parameter(torch.zeros(parameters))

    def forward(self, value):
        return value * self.weight.sum()


def literals(path):
    """Return the constants and the keyword arguments of a module, by name."""
    found = {}
    for node in ast.walk(ast.parse(path.read_text())):
        with suppress(ValueError, AttributeError):
            name = node.arg if isinstance(node, ast.keyword) else node.targets[0].id
            found[name] = ast.literal_eval(node.value)
    return found


def report(path):
    settings = literals(path)
    assert "num_chunks" not in settings
    parallelism = settings["PARALLELISM"]
    shape = [parallelism[f"data_parallel_{axis}_degree"] for axis in ("replicate", "shard")]
    ranks = shape[0] * shape[1]
    distributed.init_process_group("fake", rank=0, world_size=ranks, store=FakeStore())
    mesh = distributed.init_device_mesh("cpu", shape, mesh_dim_names=("replicate", "shard"))
    options = {
        "mesh": mesh if shape[0] > 1 else mesh["shard"],
        "reshard_after_forward": parallelism["fsdp_reshard_after_forward"] == "always",
        "mp_policy": MixedPrecisionPolicy(
            param_dtype=getattr(torch, settings["param_dtype"]),
            reduce_dtype=getattr(torch, settings["reduce_dtype"]),
        ),
    }
    model = nn.Sequential(*map(Unit, json.loads(path.with_suffix(".units").read_text())))
    for module in (*model, model):
        fully_shard(module, **options)
    model[0].set_unshard_in_backward(False)  # The embedding's gradient needs no weights.
    micro_batches = settings["GLOBAL_BATCH"] // settings["MICRO_BATCH"] // ranks
    with Collectives() as collectives:
        for index in range(micro_batches):
            is_last = index == micro_batches - 1
            if shape[0] > 1:
                model.set_requires_all_reduce(is_last)
            if parallelism.get("fsdp_defer_gradient_reduction"):
                model.set_is_last_backward(is_last)
                model.set_reshard_after_backward(is_last)
                model.set_requires_gradient_sync(is_last)
            model(torch.ones(1, requires_grad=True)).sum().backward()
    return {"stages": [collectives.found]}


report_each(report)
