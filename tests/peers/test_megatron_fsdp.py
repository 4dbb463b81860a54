"""Megatron-FSDP's own code trains with the exported file, and issues the priced collectives."""

import json
from pathlib import Path

import planner as pl
from tests.peers.sharded_plans import (
    ALL,
    EMBEDDING,
    MICROBATCHES,
    NODE,
    ONE,
    Plan,
    carried_out,
    evaluated,
)
from tests.peers.test_training_launch import needs

pytestmark = needs("megatron-core", "0.21")

MAIN = {
    "ZeRO-3": Plan(ALL, ALL, ALL),
    "HSDP": Plan(NODE, NODE, NODE),
    "outer optimizer": Plan(NODE, NODE, ALL),
    "outer optimizer, float32": Plan(NODE, NODE, ALL, recomputes=True, parameter_bytes=4),
    "ZeRO-3, untied": Plan(ALL, ALL, ALL, is_tied=False),
}
FURTHER = {
    "DDP": Plan(ONE, ONE, ONE),
    "ZeRO-1": Plan(ONE, ONE, ALL),
    "ZeRO-2": Plan(ONE, ALL, ALL),
    "ZeRO-2 in the node": Plan(ONE, NODE, NODE),
    "ZeRO-2 in the node, outer optimizer": Plan(ONE, NODE, ALL),
    "outer optimizer, recomputed": Plan(NODE, NODE, ALL, recomputes=True),
    "ZeRO-1, fp16": Plan(ONE, ONE, ALL, in_fp16=True),
    "ZeRO-3, fp16 gradients": Plan(ALL, ALL, ALL, in_fp16=True, gradient_bytes=2),
    "outer optimizer, fp16": Plan(NODE, NODE, ALL, in_fp16=True),
}
PLANS = MAIN | FURTHER


def known_difference(plan):
    """Return issued minus priced collectives, and bytes from a rank and from a node."""
    if plan.parameters != ONE:
        # Each table is gathered once per step, not twice per micro-batch.
        saved = (2 * MICROBATCHES - 1) * (1 if plan.is_tied else 2)
        ring_share = 3 / 4 if plan.parameters == ALL else 1 / 2
        sent = saved * plan.parameter_bytes * EMBEDDING * ring_share
        return -saved, -sent, -sent if plan.parameters == ALL else 0
    return 0, 0, 0


def test_weights_and_collectives(run_worker, record_figures, tmp_path):
    check(MAIN, run_worker, record_figures, tmp_path)


def test_further_plans(run_worker, record_figures, tmp_path):
    check(FURTHER, run_worker, record_figures, tmp_path)


def check(plans, run_worker, record_figures, folder):
    differences = {}
    for figures in carried_out("megatron-fsdp", plans, run_worker, folder):
        record_figures(**figures)
        differences[figures["plan"]] = tuple(
            figures[f"issued_{key}"] - figures[f"priced_{key}"]
            for key in ("calls", "bytes", "node_bytes")
        )
    assert differences == {name: known_difference(plan) for name, plan in plans.items()}


def test_megatron_lm_accepts_the_flags(run_worker, tmp_path):
    paths = []
    for number, plan in enumerate(PLANS.values()):
        paths += pl.export(evaluated(plan)[1], "megatron-fsdp", tmp_path / f"{number}.py")
    run_worker("megatron_fsdp_flags.py", *paths)
    found = {
        name: json.loads(Path(f"{path}.report").read_text(encoding="utf-8"))
        for name, path in zip(PLANS, paths, strict=True)
    }
    assert {name: each["error"] for name, each in found.items() if "error" in each} == {}
    assert found["outer optimizer, recomputed"] == {
        "data_parallel_sharding_strategy": "optim_grads_params",
        "outer_dp_sharding_strategy": "optim",
        "num_distributed_optimizer_instances": 2,
        "megatron_fsdp_main_grads_dtype": "torch.float32",
        "recompute_granularity": "full",
        "micro_batch_size": 2,
        "global_batch_size": 24,
    }
