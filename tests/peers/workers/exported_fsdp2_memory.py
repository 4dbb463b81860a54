"""Measures the peak bytes of live tensors under exported FSDP2 plans for any number of GPUs.

The files are as for `unmodified_model.py`, but FILE.config also has `gpus` and `sequence`. The
process is one rank of a fake group, and the model has its full size.
"""

import gc
import json
import runpy
import sys
from pathlib import Path
from types import SimpleNamespace

import torch
from sizes_only import allocate_only
from torch.testing._internal.distributed.fake_pg import FakeStore
from transformers import AutoConfig, AutoModelForCausalLM
from two_memories import TwoMemories


def peak_of(plan, config, sequence):
    tokens = torch.zeros(plan.MICROBATCH_SIZE, sequence, dtype=torch.long)
    with TwoMemories(allocate_only) as live:
        model = AutoModelForCausalLM.from_config(config, dtype=plan.REDUCED).train()
        model = plan.shard(model, {"layer": model.model.layers})
        trained = list(model.parameters())
        optimizer = torch.optim.AdamW(trained, fused=True)
        for each in trained:
            each.grad = torch.zeros_like(each)
        optimizer.step()  # It allocates the moments.
        optimizer.zero_grad()

        gc.collect()
        live.reset_peak()
        passes = min(2, plan.MICROBATCHES)  # Further ones repeat the second.
        for place in range(1, passes + 1):
            plan.set_last_microbatch(model, place == passes)
            model(input_ids=tokens, labels=tokens).loss.backward()
        optimizer.step()
    return live.peak


def main(paths):
    torch.set_num_threads(1)
    gc.freeze()
    for path in paths:
        case = json.loads(Path(f"{path}.config").read_text(encoding="utf-8"))
        gpus, sequence = case.pop("gpus"), case.pop("sequence")
        torch.distributed.init_process_group("fake", rank=0, world_size=gpus, store=FakeStore())
        plan = SimpleNamespace(**runpy.run_path(path))
        peak = peak_of(plan, AutoConfig.for_model(**case, use_cache=False), sequence)
        Path(f"{path}.measured").write_text(str(peak), encoding="utf-8")
        torch.distributed.destroy_process_group()


if __name__ == "__main__":
    main(sys.argv[1:])
