"""Trains a plain pipeline with Megatron's own buckets, schedule and optimizer, on CPU ranks.

There is one step for each of a command's `delays`, the seconds that every gather of parameters
sleeps. The report has the seconds of the steps, and each stage's events in the last one.
"""

import json
import time

import torch
from megatron.core import parallel_state
from megatron.core.distributed import finalize_model_grads, param_and_grad_buffer
from megatron.core.optimizer import get_megatron_optimizer
from megatron.core.pipeline_parallel import get_forward_backward_func
from megatron_cpu import OnCpu
from megatron_setup import validated, with_plain_layers
from ranks import run_ranks
from reports import report_each
from torch import distributed

all_gather = param_and_grad_buffer.dist_all_gather_func


class WithGpuTypes(OnCpu):
    """The optimizer recognises number formats by their names on a GPU."""

    def __torch_function__(self, function, types, arguments=(), options=None):
        found = super().__torch_function__(function, types, arguments, options)
        if function is torch.Tensor.type and isinstance(found, str):
            return found.replace("torch.", "torch.cuda.")
        return found


class Stage:
    """One rank's model and optimizer, connected as in Megatron's `train`."""

    def __init__(self, args, container):
        self.args, self.events, self.delay = args, [], 0
        param_and_grad_buffer.dist_all_gather_func = self.gather
        groups = parallel_state.initialize_model_parallel(1, args.pipeline_model_parallel_size)
        model = with_plain_layers(args)
        (self.chunk,) = model.get_builder_cls()(model).build_distributed_models(
            groups, container.ddp, data_parallel_random_init=False
        )
        self.optimizer = get_megatron_optimizer(container.optimizer, [self.chunk])

        config = model.transformer
        config.no_sync_func = self.chunk.no_sync
        config.grad_sync_func = self.chunk.start_grad_sync
        config.finalize_model_grads_func = finalize_model_grads
        assert not container.ddp.align_param_gather  # Otherwise `train` sets `param_sync_func`.

    def gather(self, *arguments, **options):
        # A tiny stage has one bucket, so that it cannot compute during its gather in any case.
        self.events.append("gather")
        time.sleep(self.delay)
        return all_gather(*arguments, **options)

    def forward(self, batches, chunk):
        self.events.append("input")
        tokens = torch.randint(self.args.vocab_size, (1, self.args.seq_length))
        positions = torch.arange(self.args.seq_length)[None]
        losses = chunk(tokens, positions, None, labels=tokens.roll(-1, 1))
        self.events.append("output")
        return losses, lambda losses: (losses.mean(), {})

    def step(self, delay):
        """Return the seconds until all ranks have ended one step."""
        self.events, self.delay = [], delay
        distributed.barrier()
        start = time.perf_counter()

        self.chunk.zero_grad_buffer()
        self.optimizer.zero_grad()
        get_forward_backward_func()(
            forward_step_func=self.forward,
            data_iterator=None,
            model=[self.chunk],
            num_microbatches=self.args.global_batch_size // self.args.data_parallel_size,
            seq_length=self.args.seq_length,
            micro_batch_size=1,
            forward_only=False,
        )
        self.events.append("update")
        is_updated, *_ = self.optimizer.step()
        assert is_updated

        distributed.barrier()
        return time.perf_counter() - start


def train(args, container, delays, path):
    with WithGpuTypes():
        stage = Stage(args, container)
        seconds = [stage.step(delay) for delay in delays]
    events = [None] * args.world_size
    distributed.all_gather_object(events, stage.events)
    if distributed.get_rank() == 0:
        found = {"seconds": seconds, "events": events[:: args.data_parallel_size]}
        path.write_text(json.dumps(found), encoding="utf-8")


def report(path):
    command = json.loads(path.read_text(encoding="utf-8"))
    args, container = validated(command)
    steps = path.with_suffix(".steps")
    run_ranks(train, args.world_size, args, container, command["delays"], steps)
    return json.loads(steps.read_text(encoding="utf-8"))


if __name__ == "__main__":
    report_each(report)
