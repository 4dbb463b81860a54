"""One rank that torchrun has started, in place of Megatron-LM's `pretrain_gpt.py`.

It trains with Megatron's own groups and schedule over gloo, and writes its losses and the node and
GPU of each member of its groups to the current folder.
"""

import os
import sys

import torch
from megatron.core import parallel_state
from megatron.core.pipeline_parallel import get_forward_backward_func
from megatron.core.transformer.module import Float16Module
from megatron_cpu import OnCpu
from megatron_setup import validated, with_plain_layers
from places import members, write_report
from torch import distributed

STEPS = 3
LEARNING_RATE = 2
"""It is divided by the number of layers, so that a deeper model does not overshoot."""


def train(args, model, groups):
    """Return the mean loss of this replica in each SGD step; only the last stage has any."""
    # Weights depend on the stage and tokens on the replica, as Megatron's groups give them.
    torch.manual_seed(groups.pp.rank())
    builder = model.get_builder_cls()(model)
    turns = args.virtual_pipeline_model_parallel_size
    chunks = [
        Float16Module(model.transformer, builder.build_model(groups, vp_stage=turn))
        for turn in (range(turns) if turns else [None])
    ]
    weights = [weight for chunk in chunks for weight in chunk.parameters()]
    optimizer = torch.optim.SGD(weights, LEARNING_RATE / args.num_layers)
    shape = args.micro_batch_size, args.seq_length
    torch.manual_seed(groups.dp.rank())
    tokens = torch.randint(args.vocab_size, shape)
    positions = torch.arange(args.seq_length).expand(shape)

    def forward(batches, chunk):
        losses = chunk(tokens, positions, None, labels=tokens.roll(-1, 1))
        return losses, lambda losses: (losses.mean(), {"loss": losses.mean().item()})

    losses = []
    for _ in range(STEPS):
        micro_batches = get_forward_backward_func()(
            forward_step_func=forward,
            data_iterator=[None] * len(chunks),
            model=chunks,
            num_microbatches=args.global_batch_size // shape[0] // args.data_parallel_size,
            seq_length=args.seq_length,
            micro_batch_size=args.micro_batch_size,
            forward_only=False,
        )
        if micro_batches:
            losses.append(sum(each["loss"] for each in micro_batches) / len(micro_batches))

        for weight in weights:
            distributed.all_reduce(weight.grad, group=groups.dp)
        optimizer.step()
        optimizer.zero_grad()
    return losses


def main():
    args, _ = validated({"words": sys.argv, "environment": {}, "gpus": os.environ["WORLD_SIZE"]})
    distributed.init_process_group("gloo", rank=args.rank, world_size=args.world_size)
    model = with_plain_layers(args)
    groups = parallel_state.initialize_model_parallel(
        args.tensor_model_parallel_size,
        args.pipeline_model_parallel_size,
        args.virtual_pipeline_model_parallel_size,
    )

    report = {
        "tensor": members(groups.tp),
        "data": members(groups.dp),
        "pipeline": members(groups.pp),
        "chunks": args.virtual_pipeline_model_parallel_size,
    }
    with OnCpu():
        report["losses"] = train(args, model, groups)
    write_report(report)
    distributed.destroy_process_group()


if __name__ == "__main__":
    main()
