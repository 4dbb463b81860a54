"""Plain 1F1B with blocking sends against an event simulation of Megatron-LM's calls.

The order of calls is that of `forward_backward_pipelining_without_interleaving` in
`schedules.py` of Megatron-Core 0.21.0.
"""

import numpy as np
import pytest

import planner as pl
from planner.models.heterogeneous_training import evaluate
from planner.models.heterogeneous_training.costs.recurrence import finish_times
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan


def calls(stage, stages, batches, forward, backward):
    """Yield the seconds of each pass, and the transfers of each call that waits for them."""

    def activation(boundary, batch):
        return [(boundary, "activation", batch)] * (0 <= boundary < stages - 1 and batch < batches)

    def gradient(boundary, batch):
        return [(boundary, "gradient", batch)] * (0 <= boundary < stages - 1)

    warmup = min(stages - stage - 1, batches)
    for batch in range(warmup):
        yield from (activation(stage - 1, batch), forward, activation(stage, batch))
    yield activation(stage - 1, warmup)
    for batch in range(batches - warmup):
        yield forward
        yield activation(stage, warmup + batch) + gradient(stage, batch)
        yield backward
        yield gradient(stage - 1, batch) + activation(stage - 1, warmup + batch + 1)
    for batch in range(batches - warmup, batches):
        yield from (gradient(stage, batch), backward, gradient(stage - 1, batch))


def simulate(forward, backward, transfer, batches):
    """Return when each stage is done. A transfer starts once both its ends have called for it."""
    stages = len(forward)
    todo = [list(calls(x, stages, batches, forward[x], backward[x])) for x in range(stages)]
    clock, posted = [0.0] * stages, {}
    for _ in range(sum(map(len, todo))):
        for stage, own in enumerate(todo):
            if own and isinstance(own[0], list):
                for each in own[0]:
                    posted.setdefault(each, {})[stage] = clock[stage]
                if all(len(posted[each]) == 2 for each in own[0]):
                    ends = [max(posted[each].values()) + transfer[each[0]] for each in own.pop(0)]
                    clock[stage] = max([clock[stage], *ends])
            elif own:
                clock[stage] += own.pop(0)
    assert not any(todo)
    return np.array(clock)


def instance_of(forward, backward, update, gigabytes, latency, batches):
    nic = {"fabric": "net", "protocol": "tcp", "bandwidth": "1 GB/s", "efficiency": 1}
    cluster = {"name": "x", "nodes": len(forward), "gpus_per_node": 1, "gpu": "A100-80G"}
    layers = [
        {"forward": f"{f} s", "backward": f"{b} s", "update": f"{u} s", "output": f"{size} GB"}
        for f, b, u, size in zip(forward, backward, update, gigabytes, strict=True)
    ]
    return pl.load(
        {
            "problem": "heterogeneous_training",
            "schema_version": 1,
            "name": "blocking",
            "clusters": [cluster | {"nics": [nic | {"latency": f"{latency} s"}]}],
            "profiles": [{"gpu": "x", "layers": layers}],
            "training": {"global_batch": batches, "framework": "megatron"},
        }
    )


@pytest.mark.parametrize("stages", [1, 2, 3, 6])
@pytest.mark.parametrize("batches", [1, 2, 5, 6, 7, 13, 41])
def test_both_recurrences_match_the_simulation(stages, batches):
    rng = np.random.default_rng([stages, batches])
    forward, backward, gigabytes = rng.integers(1, 40, (3, stages)) / 4
    update, latency = rng.integers(0, 60, stages), 0.5
    ends = simulate(forward, backward, gigabytes + latency, batches)

    busy, depths = gigabytes[:-1, None], tuple(range(stages, 0, -1))
    passes = forward[:, None], backward[:, None]
    found = finish_times(*passes, busy, 0 * busy + latency, depths, batches, blocking=True)
    assert found[:, 0] == pytest.approx(ends, rel=1e-12)

    instance = instance_of(forward, backward, update, gigabytes, latency, batches)
    plan = PipelinePlan(stages=[{"hosts": [{"cluster": "x"}], "layers": 1}] * stages)
    assert evaluate(instance, plan).objective.value == pytest.approx(max(ends + update), rel=1e-12)
