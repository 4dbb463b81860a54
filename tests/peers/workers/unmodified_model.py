"""Measures the peak memory of the manual's `train.py` around a model of `transformers`.

Arguments: the export's name, the sequence length, and the exported files. FILE.config has the
model's configuration, and FILE.measured gets the peak bytes of rank 0 in the second step.
"""

import gc
import json
import runpy
import sys
from pathlib import Path
from types import SimpleNamespace

import torch
from memory import Meter
from ranks import run_ranks
from transformers import AutoConfig, AutoModelForCausalLM, LlamaForCausalLM  # noqa: F401 - preload

RANKS = 2


def make_optimizer(model):
    return torch.optim.AdamW(model.parameters(), fused=True)


def peak_of(export, sequence, path):
    plan = SimpleNamespace(**runpy.run_path(path))
    config = AutoConfig.for_model(**json.loads(Path(f"{path}.config").read_text(encoding="utf-8")))
    tokens = torch.zeros(plan.MICROBATCH_SIZE, sequence, dtype=torch.long)
    batches = [{"input_ids": tokens, "labels": tokens}] * plan.MICROBATCHES

    with Meter() as meter:
        model = AutoModelForCausalLM.from_config(config).train()
        classes = {"layer": model.model.layers}
        if export == "fsdp2":
            model = plan.shard(model, classes)
            optimizer = make_optimizer(model)
        else:
            model, optimizer = plan.shard(model, classes, make_optimizer)

        for _ in range(2):
            gc.collect()
            meter.peak = 0
            for place, batch in enumerate(batches, start=1):
                plan.set_last_microbatch(model, place == plan.MICROBATCHES)
                (model(**batch).loss / plan.MICROBATCHES).backward()
            optimizer.step()
            optimizer.zero_grad()
    return meter.peak


def measure(export, sequence, *paths):
    for path in paths:
        peak = peak_of(export, int(sequence), path)
        if torch.distributed.get_rank() == 0:
            Path(f"{path}.measured").write_text(str(peak), encoding="utf-8")


if __name__ == "__main__":
    if sys.argv[1] == "megatron-fsdp":
        import megatron_fsdp_cpu  # noqa: F401
    gc.freeze()
    run_ranks(measure, RANKS, *sys.argv[1:])
