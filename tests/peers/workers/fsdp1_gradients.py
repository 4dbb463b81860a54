"""Compares the gradient of one step of Trainer under FSDP1 with that of a plain backward pass.

Each file holds the `words` of a command, whose arguments of Trainer apply to a tiny model on two
CPU processes. FILE.report gets the relative error.
"""

import copy
import json
import os
import sys
from pathlib import Path

import torch
import transformers
from accelerate import DistributedType, PartialState
from torch.distributed.fsdp import FullyShardedDataParallel
from torch.distributed.fsdp._flat_param import FlatParamHandle
from torch.nn.utils import parameters_to_vector
from transformers import training_args

RANKS = 2
TINY = transformers.Qwen2Config(
    vocab_size=32, hidden_size=16, intermediate_size=16, num_hidden_layers=2, num_attention_heads=2,
    num_key_value_heads=2,
)  # fmt: skip
ONE_PLAIN_STEP = (
    "--max_steps 1 --optim sgd --learning_rate 1 --lr_scheduler_type constant --max_grad_norm 0 "
    "--use_liger_kernel false --save_strategy no --report_to none --disable_tqdm true"
)
"""This step subtracts the gradient from the weights. Liger's kernels need a GPU."""


def has_offloaded_gradient(flat):
    return flat.grad.data_ptr() == flat._cpu_grad.data_ptr()


def pass_for_gpus(has_host_gradient=has_offloaded_gradient):
    """Let Accelerate and FSDP1 run their own code for a GPU and its host, in one memory."""
    training_args.is_torch_bf16_gpu_available = lambda: True
    os.environ["ACCELERATE_TORCH_DEVICE"] = "cpu"
    PartialState._prepare_backend = lambda *_: ("gloo", DistributedType.MULTI_GPU)
    torch.Tensor.pin_memory = lambda tensor: tensor
    torch.cpu.Stream.synchronize = lambda _: None
    prepare = FlatParamHandle.prepare_gradient_for_backward

    def prepare_with_two_memories(handle):
        """FSDP1 asks whether the old gradient is on another device, as an offloaded one is."""
        device, flat = handle.device, handle.flat_param
        has_old = handle._offload_params and flat.grad is not None
        if has_old and has_host_gradient(flat):
            handle.device = torch.device("cpu", 0)
            handle._check_on_compute_device = lambda _: None
        prepare(handle)
        handle.device = device

    FlatParamHandle.prepare_gradient_for_backward = prepare_with_two_memories


def compare(path):
    words = json.loads(path.read_text(encoding="utf-8"))["words"]
    parser = transformers.HfArgumentParser(transformers.TrainingArguments)
    arguments, _ = parser.parse_args_into_dataclasses(
        [*words, *ONE_PLAIN_STEP.split()], return_remaining_strings=True
    )
    batch = RANKS * arguments.per_device_train_batch_size * arguments.gradient_accumulation_steps
    torch.manual_seed(0)
    tokens = torch.randint(TINY.vocab_size, (batch, 16))
    model = transformers.Qwen2ForCausalLM(TINY)

    plain = copy.deepcopy(model)
    plain(input_ids=tokens, labels=tokens).loss.backward()
    expected = parameters_to_vector(each.grad for each in plain.parameters())

    samples = [{"input_ids": each, "labels": each} for each in tokens]
    trainer = transformers.Trainer(model, arguments, train_dataset=samples)
    trainer.train()
    sharded = trainer.model_wrapped
    assert isinstance(sharded, FullyShardedDataParallel)
    with FullyShardedDataParallel.summon_full_params(sharded):
        step = parameters_to_vector(plain.parameters()) - parameters_to_vector(sharded.parameters())

    return {
        "error": ((step - expected).norm() / expected.norm()).item(),
        "offloads": sharded.cpu_offload.offload_params,
        "accumulation": arguments.gradient_accumulation_steps,
    }


def run_rank(rank, paths):
    os.environ |= {"RANK": str(rank), "LOCAL_RANK": str(rank)}
    os.environ |= {"WORLD_SIZE": str(RANKS), "LOCAL_WORLD_SIZE": str(RANKS)}
    store = f"file://{paths[0]}.store"
    torch.distributed.init_process_group("gloo", store, rank=rank, world_size=RANKS)
    pass_for_gpus()
    for path in paths:
        report = compare(Path(path))
        if rank == 0:
            Path(f"{path}.report").write_text(json.dumps(report), encoding="utf-8")


if __name__ == "__main__":
    torch.multiprocessing.start_processes(run_rank, (sys.argv[1:],), RANKS, start_method="fork")
