"""Runs the cases of a JSON file in forks, so that each loads an engine's plug-ins afresh.

A case has `variables`, `windows` [windows, steps, layers, experts], `slots`, `gpus`, `nodes` and
`groups`. With `serve`, every GPU is a rank; otherwise one process plans for all. With `fail`, the
search raises. The file is overwritten with what each rank of each case returned.
"""

import json
import os
import sys
from types import SimpleNamespace
from unittest import mock

import numpy as np
import torch
from ranks import run_ranks


def expert_weights(placement, rank, gpus):
    """Return a rank's weights [layers, local slots, 2]: each holds its layer and its expert."""
    experts = placement.reshape(len(placement), gpus, -1)[:, rank]
    layers = torch.arange(len(placement))[:, None].expand_as(experts)
    return torch.stack([layers, experts], dim=2).float()


def even_loads(loads, slots, counts, gpus):
    """Return [layers, gpus] from an engine's table of each expert's slots and their counts."""
    slots, counts = slots.numpy(), counts.numpy()
    layer, expert, replica = np.nonzero(np.arange(slots.shape[2]) < counts[..., None])
    received = np.zeros((len(loads), gpus))
    gpu = slots[layer, expert, replica] // (counts[0].sum() // gpus)
    np.add.at(received, (layer, gpu), (loads / counts)[layer, expert])
    return received


def balance(received):
    return received.max(axis=1).sum() / received.mean(axis=1).sum()


def run_cases(path, replay, serve):
    results = []
    for given in json.loads(path.read_text()):
        case = SimpleNamespace(**given | {"windows": np.array(given["windows"])})
        function, ranks = (serve, case.gpus) if case.serve else (replay, 1)
        run_ranks(_run, ranks, function, case, path)
        results.append([json.loads(path.with_suffix(f".{r}").read_text()) for r in range(ranks)])
    path.write_text(json.dumps(results))


def _run(function, case, path):
    os.environ |= case.variables
    if case.fail:
        mock.patch("planner.plugins.balancer.next_map", side_effect=KeyError("injected")).start()
    result = function(case) | {"imported": "planner.plugins.balancer" in sys.modules}
    path.with_suffix(f".{torch.distributed.get_rank()}").write_text(json.dumps(result))
