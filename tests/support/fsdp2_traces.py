"""Peaks of live tensors under the export `fsdp2` of `hierarchical_sharding`, with PyTorch 2.13.

The models are those of `transformers` 5.27 at their full size, with its default attention.
`tests/peers/test_training_loop_memory.py` repeats the traces with PyTorch 2.16.
"""

from typing import NamedTuple

import planner as pl
from planner.solvers.hierarchical_sharding.baselines.fixed import plan_of


class Trace(NamedTuple):
    model: str
    gpus: int
    sequence: int
    method: str
    schedule: str
    gib: float
    gib_in_2_16: float | None = None
    """The peak with PyTorch 2.16, where it differs."""

    @property
    def newest_gib(self):
        """The peak with the newest PyTorch."""
        return self.gib_in_2_16 or self.gib

    def instance(self, **changes):
        """Return the traced job, with these further fields of `job`."""
        microbatches, size = map(int, self.schedule.partition("-")[0].split("x"))
        job = {"sequence": self.sequence, "global_batch": microbatches * size * self.gpus}
        return pl.instance(
            "hierarchical_sharding",
            cluster=f"H100:{self.gpus}",
            model=self.model,
            job=job | changes,
            policy={"frameworks": ["fsdp2"]},
            limits={"memory": "unlimited"},
        )

    def plan(self, instance):
        index = [each.name for each in instance.view.schedules].index(self.schedule)
        return plan_of(instance.view, self.method).model_copy(update={"schedule": index})


FITTED = [
    Trace("llama-3-70b", 64, 2048, "zero3", "4x1-full", 28.03, gib_in_2_16=27.97),
    Trace("llama-3.2-1b", 16, 4096, "mics", "2x2-full", 15.27),
    Trace("qwen3-1.7b", 8, 512, "zero3", "4x1-full", 5.71),
    Trace("llama-3-8b", 16, 2048, "shard_grad_op", "4x1-none", 38.18),
    Trace("mixtral-8x7b", 32, 1024, "zero3", "1x1-full", 35.08),
    Trace("mistral-7b-v0.1", 8, 8192, "zero3", "1x1-none", 69.58),
    Trace("gemma-2-9b", 16, 4096, "zero3", "1x4-full", 68.62),
    Trace("gemma-2-9b", 16, 4096, "hpz", "4x1-none", 154.74),
    Trace("llama-3-8b", 8, 8192, "shard_grad_op", "1x2-full", 54.16),
    Trace("gemma-2-2b", 32, 2048, "shard_grad_op", "2x1-full", 13.21),
]
"""Plans whose tensors were listed to find the terms of the formulas, some with fewer layers."""
HELD_OUT = [
    Trace("qwen2.5-7b", 8, 1024, "zero3", "1x2-full", 17.23, gib_in_2_16=16.98),
    Trace("qwen3-14b", 32, 4096, "zero3", "1x2-none", 107.19),
    Trace("llama-3.2-3b", 16, 8192, "mics", "1x1-none", 45.37),
    Trace("gemma-3-4b", 32, 2048, "mics", "1x1-none", 27.04),
    Trace("mistral-7b-v0.3", 16, 1024, "zero3", "4x1-none", 14.63, gib_in_2_16=14.61),
    Trace("phi-4", 16, 1024, "hpz", "1x2-none", 38.15, gib_in_2_16=38.08),
    Trace("olmoe-1b-7b", 8, 2048, "shard_grad_op", "2x1-none", 34.23),
    Trace("gemma-2-27b", 16, 1024, "shard_grad_op", "4x2-full", 83.89),
    Trace("mixtral-8x7b", 16, 8192, "zero3", "2x1-none", 143.28),
    Trace("gpt-oss-20b", 32, 1024, "zero3", "1x1-none", 25.04),
    Trace("llama-2-13b", 32, 1024, "hpz", "4x1-full", 12.37, gib_in_2_16=12.35),
    Trace("qwen3-8b", 16, 8192, "mics", "4x2-none", 163.03),
    Trace("qwen2.5-1.5b", 32, 8192, "zero3", "4x1-full", 15.90),
    Trace("qwen3-30b", 16, 1024, "hpz", "2x2-full", 41.65),
]
"""Plans that were drawn at random afterwards."""
TRACES = FITTED + HELD_OUT
