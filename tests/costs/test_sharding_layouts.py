"""Seeded data-parallel layouts cost the same in `hierarchical_sharding` and in `train`.

Times agree within 5 % and memory within 10 %, but for the differences that the manual names.
"""

import random
from typing import NamedTuple

import pytest
from repeats import ALL, repeated

import planner as pl
from planner.models.costs import schedule
from planner.models.costs.layout import ZERO_STAGES

CLUSTERS = ["dgx_h100", "dgx_a100", "aws_p4de", "frontier"]
TIED = ["llama-3.2-1b", "qwen3-0.6b", "qwen3-4b", "gemma-3-27b"]
UNTIED = ["llama-3-8b", "llama-2-7b", "llama-2-13b", "llama-3-70b", "qwen3-14b", "qwen2.5-7b"]
UNTIED += ["pythia-1.4b", "mixtral-8x7b"]
OTHER_TIME = {10, 19}
"""Seeds with a tied table, whose collectives in the chunked loss only `train` counts."""
OTHER_BUFFERS = {19, 25}
"""Seeds for which only sharding adds FSDP2's gradient of a large table to the activations."""


class Case(NamedTuple):
    cluster: str
    nodes: int
    model: str
    sequence: int
    framework: str
    stage: int
    group: int | None
    size: int
    count: int
    recompute: str

    def instance(self, problem):
        job = {"sequence": self.sequence, "framework": self.framework}
        job["global_batch"] = 8 * self.nodes * self.size * self.count
        cluster = {"base": self.cluster, "nodes": self.nodes}
        return pl.instance(problem, cluster=cluster, model=self.model, job=job)

    def by_train(self):
        instance = self.instance("heterogeneous_training")
        stage = {"hosts": [{"cluster": instance.clusters[0].name}], "recompute": self.recompute}
        plan = {"kind": "pipeline", "data": 8 * self.nodes, "micro_batch": self.size}
        plan |= {"sharding": ZERO_STAGES[self.stage], "shard_group": self.group}
        return pl.evaluate(instance, plan | {"stages": [stage | {"layers": instance.model.layers}]})

    def by_sharding(self):
        instance = self.instance("hierarchical_sharding")
        whole = instance.view.machine.fanout
        group, ones = (*whole[:-1], 1) if self.group else whole, [1] * len(whole)
        firsts = {"optimizer": 1, "gradients": 2, "parameters": 3, "secondary": 3}
        states = {name: group if self.stage >= first else ones for name, first in firsts.items()}
        if self.group and self.framework == "megatron":
            states["optimizer"] = whole
        names = [each.name for each in instance.view.schedules]
        index = names.index(f"{self.count}x{self.size}-{self.recompute}")
        return pl.evaluate(instance, {"kind": "uniform", "sharding": states, "schedule": index})


def drawn(seed):
    """Return a layout that would fit into 80 GiB."""
    choice = random.Random(seed).choice
    framework = ("megatron", "torchtitan", "deepspeed")[seed % 3]
    while True:
        nodes = choice([1, 2, 4, 8, 16, 32])
        stage = 3 if framework == "torchtitan" else choice(range(4))
        has_groups = nodes > 1 and stage >= 2 and framework != "deepspeed"
        job = choice(TIED + UNTIED), choice([2048, 4096, 8192]), framework
        layout = stage, choice([None, 8]) if has_groups else None, choice([1, 2]), choice([1, 4])
        case = Case(choice(CLUSTERS), nodes, *job, *layout, choice(["none", "full"]))
        if case.by_train().metrics["peak_memory"] < 80 * 2**30:
            return case


@repeated("seed", range(30), quick=1, in_ci=ALL)
def test_sharding_and_train_agree_on_time_and_memory_of_random_layouts_with_known_exceptions(seed):
    case = drawn(seed)
    own, other = case.by_sharding(), case.by_train()
    assert (own.value == pytest.approx(other.value, rel=0.05)) != (seed in OTHER_TIME), case
    memory, peak = own.metrics["memory"], other.metrics["peak_memory"]
    if seed not in OTHER_BUFFERS:
        assert memory == pytest.approx(peak, rel=0.1), case
        return
    # The buffers, which `tests/peers` measures, account for the difference.
    buffers = sum(
        own.metrics[f"memory_{x}"] for x in ("gather_buffer", "scatter_buffer", "framework")
    )
    assert memory - buffers <= peak <= memory / 1.1, case


@pytest.mark.exhaustive
@pytest.mark.parametrize("seed", sorted(OTHER_TIME))
def test_the_collectives_of_the_chunked_loss_account_for_the_other_times(seed, monkeypatch):
    monkeypatch.setattr(schedule, "is_in_chunked_loss", lambda layout, unit: False)
    case = drawn(seed)
    assert case.by_sharding().value == pytest.approx(case.by_train().value, rel=0.01)


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    "case",
    [
        Case("dgx_a100", 1, "llama-3.2-1b", 2048, "megatron", 0, None, 1, 1, "none"),
        Case("frontier", 48, "llama-2-7b", 2048, "megatron", 1, None, 1, 4, "none"),
        Case("aws_p4de", 4, "qwen2.5-7b", 4096, "deepspeed", 2, None, 1, 4, "full"),
        Case("frontier", 8, "llama-3-8b", 8192, "torchtitan", 3, None, 1, 1, "full"),
        Case("frontier", 16, "llama-2-7b", 4096, "torchtitan", 3, None, 1, 4, "none"),
        Case("frontier", 48, "llama-2-7b", 4096, "torchtitan", 3, 8, 1, 1, "none"),
        Case("dgx_h100", 4, "qwen3-14b", 4096, "megatron", 3, None, 1, 4, "none"),
    ],
    ids=[
        "optimizer",
        "ring step",
        "overlapped ZeRO-2",
        "chunked loss",
        "framework's network",
        "concurrent rings",
        "gradient buckets",
    ],
)
def test_sharding_and_train_agree_on_layouts_dominated_by_one_cost_term(case):
    own, other = case.by_sharding(), case.by_train()
    assert own.value == pytest.approx(other.value, rel=0.05)
    assert own.metrics["memory"] == pytest.approx(other.metrics["peak_memory"], rel=0.1)


@pytest.mark.exhaustive
def test_sharding_and_train_both_choose_zero_1_on_lumi():
    job = {"sequence": 2048, "global_batch": 1024, "framework": "megatron"}
    shared = {"cluster": "lumi:64", "model": "pythia-1.4b", "job": job}
    own = pl.solve(pl.instance("hierarchical_sharding", **shared))
    other = pl.solve(pl.instance("heterogeneous_training", **shared))
    assert "ZeRO-1" in own.headline
    assert (other.plan.data, other.plan.effective_sharding) == (512, "optimizer")
    assert own.value == pytest.approx(other.value, rel=0.05)
