"""A step on two ranks in DeepSpeed with each of the configuration files that are named."""

import json
import sys
from pathlib import Path

import deepspeed
import torch
from ranks import run_ranks
from step import expected_losses, loss_of, make_data, make_model, make_optimizer

# On a CPU DeepSpeed would first compile an all-reduce of its own; that of gloo does as well.
deepspeed.ops.__compatible_ops__["deepspeed_shm_comm"] = False
# DeepSpeed asks for a CPU with instructions for fp16, but PyTorch computes in it on any.
deepspeed.get_accelerator().is_fp16_supported = lambda: True


def train(path):
    """Do a step as one rank, and compare the loss before and after it with plain PyTorch."""
    settings = json.loads(Path(path).read_text(encoding="utf-8"))
    rank, ranks = torch.distributed.get_rank(), torch.distributed.get_world_size()
    inputs, targets = make_data(ranks, settings["gradient_accumulation_steps"])
    expected = expected_losses(inputs, targets)
    model = make_model()
    optimizer = make_optimizer(model.parameters())
    engine, *_ = deepspeed.initialize(model=model, optimizer=optimizer, config=path)
    assert engine.zero_optimization_stage() == settings["zero_optimization"]["stage"]
    name, dtype = ("fp16", torch.float16) if "fp16" in settings else ("bf16", torch.bfloat16)
    is_narrow = settings[name]["enabled"]
    inputs = inputs.to(dtype if is_narrow else torch.float32)

    with torch.no_grad():
        before = loss_of(engine, inputs, targets).item()
    for given, wanted in zip(inputs[rank], targets[rank], strict=True):
        engine.backward(loss_of(engine, given, wanted))
        engine.step()
    assert engine.global_steps == 1
    with torch.no_grad():
        found = before, loss_of(engine, inputs, targets).item()
    tolerance = 1e-2 if is_narrow else 1e-5
    for one, other in zip(found, expected, strict=True):
        assert abs(one - other) <= tolerance * other, (path, found, expected)


for name in sys.argv[1:]:
    run_ranks(train, 2, name)
