"""Runs the manual's `gossip.py` on a rank per worker, from unit vectors to a squared error of 1e-6.

Each argument is a schedule in the folder of `gossip.py`; the errors are written to FILE.report.
"""

import json
import math
import runpy
import sys
from pathlib import Path

import torch
from ranks import run_ranks
from torch import distributed

TARGET = 1e-6
MOST_CHECKS = 20


def errors_of(manual, path):
    """Return the squared error after each slot, for whole periods."""
    slots = manual["load_slots"](path)
    slots *= math.ceil(25 / len(slots))
    ranks = distributed.get_world_size()
    # A transposed parameter is not contiguous, and may be changed in place only without autograd.
    value = torch.nn.Parameter(torch.zeros(2, ranks, dtype=torch.float64).T)
    value.data[distributed.get_rank()] = 1
    errors = []
    for _ in range(MOST_CHECKS):
        # Nothing synchronises the ranks between two checks, so idle ones run ahead.
        squares = torch.zeros(len(slots), dtype=torch.float64)
        for slot, peers in enumerate(slots):
            manual["gossip"](value, peers)
            squares[slot] = (value.data - 1 / ranks).square().sum(dim=0).mean()
        distributed.all_reduce(squares)
        errors += (squares / (ranks - 1)).tolist()
        if errors[-1] <= TARGET:
            break
    return errors


def check_broadcast(manual):
    """Ranks with different seeds all end with the model of seed 0."""

    def seeded_model(seed):
        torch.manual_seed(seed)
        model = torch.nn.Sequential(torch.nn.Conv2d(2, 3, 2), torch.nn.BatchNorm2d(3))
        model[1].running_mean.normal_()
        return model.to(memory_format=torch.channels_last)

    model = seeded_model(distributed.get_rank())
    manual["broadcast_weights"](model)
    for name, expected in seeded_model(0).state_dict().items():
        assert torch.equal(model.state_dict()[name], expected), name


def run(paths):
    manual = runpy.run_path(str(paths[0].parent / "gossip.py"))
    check_broadcast(manual)
    for path in paths:
        errors = errors_of(manual, path)
        if distributed.get_rank() == 0:
            Path(f"{path}.report").write_text(json.dumps(errors), encoding="utf-8")


if __name__ == "__main__":
    schedules = [Path(name) for name in sys.argv[1:]]
    run_ranks(run, len(json.loads(schedules[0].read_text("utf-8"))["nodes"]), schedules)
