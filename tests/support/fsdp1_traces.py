"""Peaks of live GPU tensors in Trainer 5.6 under FSDP1, with PyTorch 2.13 and a full loss.

The jobs were drawn at random once the terms had been chosen on other traces. The peaks are scaled
from narrowed models; `tests/peers/test_fsdp1_traces.py` repeats them.
"""

import csv
from pathlib import Path
from typing import NamedTuple

from pydantic import TypeAdapter


class Trace(NamedTuple):
    model: str
    gpus: int
    micro_batch: int
    sequence: int
    micro_batches: int
    sharding: str
    recompute: str
    wrap: bool
    offload: bool
    sync_each_batch: bool
    prefetch: str
    gib: float

    @property
    def fields(self):
        """The job as fields of a layout and of its recipe."""
        same = ("micro_batch", "micro_batches", "sharding", "recompute", "sync_each_batch")
        return {name: getattr(self, name) for name in same} | {
            "data": self.gpus,
            "fsdp_wrap": self.wrap,
            "offload": "optimizer" if self.offload else "none",
            "offload_weights": self.offload,
        }


_LINES = Path(__file__).with_suffix(".csv").read_text(encoding="utf-8").splitlines()
TRACES = TypeAdapter(list[Trace]).validate_python(list(csv.DictReader(_LINES)))
