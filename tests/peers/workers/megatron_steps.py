"""Runs one iteration of each command in Megatron's own schedule, one process per rank, on the CPU.

The layers are those of plain PyTorch, which have no sequence or context parallelism.
"""

import json

import torch
from megatron.core import parallel_state
from megatron.core.pipeline_parallel import get_forward_backward_func
from megatron.core.transformer.module import Float16Module
from megatron_cpu import OnCpu
from megatron_setup import validated, with_plain_layers
from ranks import run_ranks
from reports import report_each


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


if __name__ == "__main__":
    report_each(report)
