"""Measures the memory and the traffic of a rank that trains with an exported file.

Arguments: a framework of the policy, then the files. The figures go to FILE.measured as JSON.
If the name of a file ends in `_untied`, the model also has an embedding and an output layer.
"""

import json
import runpy
import sys
import weakref
from pathlib import Path

import torch
import torch._dynamo  # Optimizers import it; here that happens once for all ranks.
from ranks import run_ranks
from torch import nn
from torch.distributed.tensor import DTensor
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_leaves

RANKS = 4
LAYERS = 16
WIDTH = 128
VOCABULARY = 4 * WIDTH
QUEUE_SCALE = 2000
"""By this the reduction queue of ZeRO-2 is scaled down with an untied model."""


class Meter(TorchDispatchMode):
    """Counts the bytes of live tensors after each operation, and the bytes that a ring sends."""

    def __init__(self):
        super().__init__()
        self.storages = weakref.WeakSet()
        self.peak = self.sent = 0

    def __torch_dispatch__(self, function, types, args=(), kwargs=None):
        if DTensor in types:
            return NotImplemented  # It comes back as an operation on the local shard.
        result = function(*args, **(kwargs or {}))
        if not function.is_view:
            self.storages.update(each.untyped_storage() for each in tensors(result))
            self.peak = max(self.peak, sum(each.nbytes() for each in self.storages))
        if function.namespace == "c10d":
            buffer = max(sum(each.nbytes for each in tensors(given)) for given in args)
            passes = 2 if "allreduce" in str(function) else 1
            self.sent += passes * buffer * (RANKS - 1) / RANKS
        return result


def tensors(tree):
    return [x for x in tree_leaves(tree) if type(x) in (torch.Tensor, nn.Parameter) and x.is_cpu]


def make_model(dtype):
    """Return square matrices, and an input so small that activations are negligible."""
    layers = [nn.Linear(WIDTH, WIDTH, bias=False, dtype=dtype) for _ in range(LAYERS)]
    return nn.Sequential(*layers), torch.ones(1, WIDTH, dtype=dtype)


def make_optimizer(model):
    return torch.optim.Adam(model.parameters(), fused=True)


def deepspeed_steps(path):
    settings = json.loads(Path(path).read_text(encoding="utf-8"))
    # Buffers are scaled down with the model, to one layer.
    zero = settings["zero_optimization"]
    zero |= {key: WIDTH**2 for key, value in zero.items() if value > WIDTH**2}
    zero["stage3_param_persistence_threshold"] = 0
    model, given = make_model(torch.bfloat16 if settings["bf16"]["enabled"] else torch.float32)
    optimizer = make_optimizer(model)
    engine, *_ = deepspeed.initialize(model=model, optimizer=optimizer, config=settings)
    while True:
        for _ in range(settings["gradient_accumulation_steps"]):
            engine.backward(engine(given).sum())
            engine.step()
        yield


def script_steps(framework, path):
    script = runpy.run_path(path)
    model, given = make_model(script["GATHERED"])
    classes = {"block": list(model)}
    if path.endswith("_untied"):
        embedding = nn.Embedding(VOCABULARY, WIDTH, dtype=given.dtype)
        output = nn.Linear(WIDTH, VOCABULARY, bias=False, dtype=given.dtype)
        classes["embedding"] = [embedding, output]
        model, given = nn.Sequential(embedding, *model, output), torch.zeros(1, dtype=torch.long)
    if framework == "fsdp2":
        model = script["shard"](model, classes)
        optimizer = make_optimizer(model)
    else:
        # Megatron-FSDP frees a layer when the gradient of its input is there.
        given.requires_grad_(given.is_floating_point())
        model, optimizer = script["shard"](model, classes, make_optimizer)
        if path.endswith("_untied") and script["INNER"] == "optim_grads":
            model.suggested_RS_queue_capacity //= QUEUE_SCALE
    while True:
        for left in reversed(range(script["MICROBATCHES"])):
            script["set_last_microbatch"](model, left == 0)
            model(given).sum().backward()
        optimizer.step()
        optimizer.zero_grad()
        yield


def measure(framework, path):
    """Write the figures of the second step, when the optimizer has its state."""
    with Meter() as meter:
        steps = deepspeed_steps(path) if framework == "deepspeed" else script_steps(framework, path)
        next(steps)
        meter.peak = meter.sent = 0
        next(steps)
    if torch.distributed.get_rank() == 0:
        figures = json.dumps({"peak": meter.peak, "sent": meter.sent})
        Path(f"{path}.measured").write_text(figures, encoding="utf-8")


if __name__ == "__main__":
    if sys.argv[1] == "deepspeed":
        import deepspeed

        deepspeed.ops.__compatible_ops__["deepspeed_shm_comm"] = False
    elif sys.argv[1] == "megatron_fsdp":
        import megatron_fsdp_cpu  # noqa: F401

    for name in sys.argv[2:]:
        run_ranks(measure, RANKS, sys.argv[1], name)
