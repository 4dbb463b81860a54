"""Peaks of live tensors under the export `fsdp2` of `hierarchical_sharding`, with PyTorch 2.13.

They are scaled from narrowed models; `tests/peers/test_training_loop_memory.py` repeats them.
"""

from typing import NamedTuple

import planner as pl
from planner.solvers.hierarchical_sharding.baselines.fixed import plan_of

SEQUENCES_PER_GPU = 4


class Trace(NamedTuple):
    model: str
    gpus: int
    sequence: int
    method: str
    schedule: str
    gib: float

    def instance(self, model, sequence):
        """Return the traced job with its own model and length, or with the narrowed ones."""
        job = {"sequence": sequence, "global_batch": SEQUENCES_PER_GPU * self.gpus}
        cluster = f"H100:{self.gpus}"
        return pl.instance("hierarchical_sharding", cluster=cluster, model=model, job=job)

    def plan(self, instance):
        index = [each.name for each in instance.view.schedules].index(self.schedule)
        return plan_of(instance.view, self.method).model_copy(update={"schedule": index})


TRACES = [
    Trace("llama-3-70b", 64, 2048, "zero3", "4x1-full", 28.45),
    Trace("llama-3.2-1b", 16, 4096, "mics", "2x2-full", 1),
    Trace("qwen3-1.7b", 8, 512, "zero3", "4x1-full", 1),
    Trace("llama-3-8b", 16, 2048, "shard_grad_op", "4x1-none", 1),
]
