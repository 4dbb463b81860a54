"""Measures the peak bytes of live GPU tensors in two steps of Trainer under FSDP1, on a CPU.

The argument is a JSON list of the cases of `test_fsdp1_traces.py`; the peaks go to that path with
`.measured`. The process is one rank of a fake group. The delays of CUDA's streams and the waste of
its allocator are missing.
"""

import gc
import json
import multiprocessing
import os
import sys
import tempfile
from pathlib import Path

import torch
import transformers
from fsdp1_gradients import pass_for_gpus
from torch.distributed.fsdp._flat_param import FlatParamHandle
from torch.testing._internal.distributed.fake_pg import FakeStore
from two_memories import TwoMemories


def offload_to(memories):
    """Make FSDP1's copies between a GPU and its host cross the two memories."""
    pass_for_gpus(lambda flat: memories.is_on_host(flat.grad))
    torch.Tensor.pin_memory = lambda tensor: memories.to_host(tensor)
    cast_shard = FlatParamHandle._use_low_precision_shard

    def fetch_and_cast_shard(handle):
        """FSDP1 copies the shard to the GPU before it casts it; on a CPU, `to` copies nothing."""
        flat = handle.flat_param
        shard = flat._local_shard
        flat._local_shard = memories.on_gpu(shard)
        cast_shard(handle)
        flat._local_shard = shard

    FlatParamHandle._use_low_precision_shard = fetch_and_cast_shard


def arguments_of(case, folder):
    strategy = "full_shard" if case["sharding"] == "parameters" else "shard_grad_op"
    os.environ["FSDP_SHARDING_STRATEGY"] = strategy  # As Accelerate's launcher sets it.
    options = [strategy]
    if case["wrap"]:
        options.append("auto_wrap")
    if case["offload"]:
        options.append("offload")

    accumulation = {"sync_each_batch": case["sync_each_batch"]}
    return transformers.TrainingArguments(
        folder,
        fsdp=" ".join(options),
        fsdp_config={
            "version": 1,
            "sync_module_states": False,
            "backward_prefetch": case["prefetch"],
        },
        accelerator_config={"gradient_accumulation_kwargs": accumulation},
        per_device_train_batch_size=case["micro_batch"],
        gradient_accumulation_steps=case["micro_batches"],
        gradient_checkpointing=case["recompute"] == "full",
        gradient_checkpointing_kwargs={"use_reentrant": False},
        bf16=True,
        optim="adamw_torch_fused",
        max_steps=2,
        save_strategy="no",
        report_to="none",
        disable_tqdm=True,
        dataloader_pin_memory=False,
    )


def build(case):
    config = transformers.AutoConfig.for_model(**case["config"], use_cache=False)
    return transformers.AutoModelForCausalLM.from_config(config, dtype=torch.bfloat16)


class ForgetSetup(transformers.TrainerCallback):
    """Starts the measurement anew at each step, so that the second one counts."""

    def __init__(self, memories):
        self.memories = memories

    def on_step_begin(self, *_, **__):
        gc.collect()
        self.memories.reset_peak()


def measure(case):
    gpus = case["gpus"]
    os.environ |= {"RANK": "0", "LOCAL_RANK": "0"}
    os.environ |= {"WORLD_SIZE": str(gpus), "LOCAL_WORLD_SIZE": str(gpus)}
    torch.distributed.init_process_group("fake", rank=0, world_size=gpus, store=FakeStore())
    memories = TwoMemories()
    if case["offload"]:
        offload_to(memories)
    else:
        pass_for_gpus()

    tokens = torch.zeros(case["sequence"], dtype=torch.long)
    global_batch = gpus * case["micro_batch"] * case["micro_batches"]
    samples = [{"input_ids": tokens, "labels": tokens}] * 2 * global_batch
    with tempfile.TemporaryDirectory() as folder, memories:
        arguments = arguments_of(case, folder)
        trainer = transformers.Trainer(build(case), arguments, train_dataset=samples)
        trainer.add_callback(ForgetSetup(memories))
        trainer.train()
    assert isinstance(trainer.model_wrapped, torch.distributed.fsdp.FullyShardedDataParallel)
    return memories.peak


def main(path):
    torch.set_num_threads(1)
    gc.freeze()
    # Each case patches PyTorch, and so needs a process of its own.
    with multiprocessing.get_context("fork").Pool(1, maxtasksperchild=1) as pool:
        peaks = pool.map(measure, json.loads(path.read_text()), chunksize=1)
    Path(f"{path}.measured").write_text(json.dumps(peaks))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
