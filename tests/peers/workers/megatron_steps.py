"""Runs one iteration of each command in Megatron's own schedule, one process per rank, on the CPU.

The layers are those of plain PyTorch, which have no sequence or context parallelism.
"""

import contextlib
import json
from unittest.mock import MagicMock

import torch
from megatron.core import parallel_state, tensor_parallel
from megatron.core.pipeline_parallel import get_forward_backward_func
from megatron.core.transformer.module import Float16Module
from megatron_setup import validated, with_plain_layers
from ranks import run_ranks
from reports import report_each

# Without dropout, nothing draws from the GPU's random generator.
tensor_parallel.random.CudaRNGStatesTracker.fork = lambda *names: contextlib.nullcontext()
torch.cuda.synchronize = lambda: None
torch.cuda.is_current_stream_capturing = lambda: False
torch.cuda.current_stream = MagicMock()
torch.cuda.stream = lambda stream: contextlib.nullcontext()
torch.cuda.current_device = lambda: 0
all_to_all_single = torch.distributed.all_to_all_single


def all_to_all(output, values, output_split_sizes, input_split_sizes, **options):
    """Megatron turns the sizes into numbers only if they are on a GPU."""
    sizes = output_split_sizes.tolist(), input_split_sizes.tolist()
    return all_to_all_single(output, values, *sizes, **options)


torch.distributed.all_to_all_single = all_to_all


class OnCpu(torch.overrides.TorchFunctionMode):
    """Puts on the CPU what is asked for on the GPU."""

    def __torch_function__(self, function, types, arguments=(), options=None):
        options = options or {}
        if function is torch.device and arguments[0] == "cuda":
            arguments = ("cpu",)
        if str(options.get("device")).startswith(("cuda", "0")):
            options = options | {"device": "cpu"}
        return function(*arguments, **options)


def iterate(args, path):
    model = with_plain_layers(args)
    config = model.transformer
    turns = config.virtual_pipeline_model_parallel_size
    groups = parallel_state.initialize_model_parallel(
        config.tensor_model_parallel_size,
        config.pipeline_model_parallel_size,
        turns,
        expert_model_parallel_size=config.expert_model_parallel_size,
        expert_tensor_parallel_size=config.expert_tensor_parallel_size,
    )
    shape = args.micro_batch_size, args.seq_length
    tokens = torch.randint(args.vocab_size, shape)
    positions = torch.arange(args.seq_length).expand(shape)

    def forward(batches, chunk):
        losses = chunk(tokens, positions, None, labels=tokens.roll(-1, 1))
        return losses, lambda losses: (losses.mean(), {"loss": losses.mean().item()})

    with OnCpu():
        builder = model.get_builder_cls()(model)
        chunks = [
            Float16Module(config, builder.build_model(groups, vp_stage=turn))
            for turn in (range(turns) if turns else [None])
        ]
        losses = get_forward_backward_func()(
            forward_step_func=forward,
            data_iterator=[None] * len(chunks),
            model=chunks,
            num_microbatches=args.global_batch_size // shape[0] // args.data_parallel_size,
            seq_length=args.seq_length,
            micro_batch_size=args.micro_batch_size,
            forward_only=False,
        )
    assert all(weight.grad is not None for chunk in chunks for weight in chunk.parameters())
    if torch.distributed.get_rank() == args.world_size - 1:
        path.write_text(json.dumps([each["loss"] for each in losses]), encoding="utf-8")


def report(path):
    args, _ = validated(json.loads(path.read_text(encoding="utf-8")))
    losses = path.with_suffix(".losses")
    run_ranks(iterate, args.world_size, args, losses)
    return {"losses": json.loads(losses.read_text(encoding="utf-8"))}


report_each(report)
