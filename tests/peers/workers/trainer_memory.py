"""Measures the peak bytes of live tensors in training steps of small `transformers` models.

The argument is a JSON list of cases; the results go to the same path with `.measured`. Formats and
FSDP2's units are those that Accelerate sets up for the `trl` export. The process is one rank of a
fake group, and products return zeros, since only sizes matter.
"""

import gc
import json
import sys
import weakref
from pathlib import Path

import torch
import torch.distributed as dist
from torch.distributed.fsdp import MixedPrecisionPolicy, fully_shard
from torch.distributed.tensor import DTensor
from torch.testing._internal.distributed.fake_pg import FakeStore
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_leaves
from transformers import AutoConfig, AutoModelForCausalLM

PRODUCTS = (torch.ops.aten.mm.default, torch.ops.aten.addmm.default)
ATTENTION = torch.ops.aten._scaled_dot_product_flash_attention_for_cpu.default
ATTENTION_BACKWARD = torch.ops.aten._scaled_dot_product_flash_attention_for_cpu_backward.default


def run_for_sizes(operation, args, kwargs):
    """Return the result of an operation, or zeros of its shape if it is a product."""
    if operation in PRODUCTS:
        return args[-1].new_zeros(len(args[-2]), args[-1].shape[1])
    if operation is torch.ops.aten.bmm.default:
        return args[0].new_zeros(*args[0].shape[:2], args[1].shape[2])
    if operation is ATTENTION:  # The output, and the log-sum-exp of each query's scores.
        return torch.zeros_like(args[0]), torch.zeros(args[0].shape[:-1])
    if operation is ATTENTION_BACKWARD:  # The gradients of queries, keys and values.
        return tuple(map(torch.zeros_like, args[1:4]))
    return operation(*args, **kwargs or {})


class LiveBytes(TorchDispatchMode):
    """Adds up all live storages after each operation; FSDP2 frees some by resizing them."""

    def __init__(self):
        super().__init__()
        self.storages = weakref.WeakSet()
        self.peak = 0

    def __torch_dispatch__(self, operation, types, args=(), kwargs=None):
        if DTensor in types:
            return NotImplemented  # It comes back with the local shards.
        result = run_for_sizes(operation, args, kwargs)
        for tensor in tree_leaves(result):
            if type(tensor) is torch.Tensor and not tensor.is_meta:
                self.storages.add(tensor.untyped_storage())
        self.peak = max(self.peak, sum(storage.nbytes() for storage in self.storages))
        return result


def shard(model, case):
    shared = {
        "mesh": dist.init_device_mesh("cpu", (case["gpus"],)),
        "mp_policy": MixedPrecisionPolicy(torch.bfloat16, torch.bfloat16),
    }
    units, tail = [*model.model.layers], [model.model.norm, model.lm_head]
    (tail if model.config.tie_word_embeddings else units).insert(1, model.model.embed_tokens)
    for unit in units:
        fully_shard(unit, reshard_after_forward=case["sharding"] == "parameters", **shared)
    fully_shard(tail, reshard_after_forward=False, **shared)
    fully_shard(model, **shared)


def build(case):
    job = case["job"]
    dtype = torch.float32 if job["master_weights"] and not job["adapter"] else torch.bfloat16
    model = AutoModelForCausalLM.from_config(AutoConfig.for_model(**case["config"]), dtype=dtype)
    if case["recompute"] == "full":
        model.activation_checkpointing_enable()
    if adapter := job["adapter"]:
        from peft import LoraConfig, get_peft_model

        modules = [f"{target}_proj" for target in adapter["targets"]]
        get_peft_model(model, LoraConfig(r=adapter["rank"], target_modules=modules))
    if case["gpus"] > 1:
        shard(model, case)
    return model.train()


def measure(case):
    job = case["job"]
    is_mixed = bool(job["master_weights"] or job["adapter"])
    with LiveBytes() as live:
        model = build(case)
        trained = [each for each in model.parameters() if each.requires_grad]
        kernel = "fused" if job["fused_optimizer"] else "foreach"
        optimizer = torch.optim.AdamW(trained, **{kernel: True})
        for each in trained:
            each.grad = torch.zeros_like(each)
        optimizer.step()  # It allocates the moments.
        optimizer.zero_grad()
        tokens = torch.zeros(case["micro_batch"], job["sequence"], dtype=torch.long)
        inputs = {"input_ids": tokens, "labels": tokens, "use_cache": False}
        if samples := case.get("packed_samples"):
            positions = torch.arange(job["sequence"]) % (job["sequence"] // samples)
            inputs["position_ids"] = positions.expand_as(tokens)
        gc.collect()
        live.peak = 0
        for _ in range(job["global_batch"] // (case["gpus"] * case["micro_batch"])):
            with torch.autocast("cpu", torch.bfloat16, enabled=is_mixed):
                loss = model(**inputs).loss
            loss.backward()
        optimizer.step()
    return {"peak": live.peak, "trained": sum(each.numel() for each in trained)}


def main(path):
    torch.set_num_threads(1)
    gc.freeze()
    results = []
    for case in json.loads(path.read_text()):
        dist.init_process_group("fake", rank=0, world_size=case["gpus"], store=FakeStore())
        results.append(measure(case))
        dist.destroy_process_group()
    Path(f"{path}.measured").write_text(json.dumps(results))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
