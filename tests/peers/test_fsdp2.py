"""PyTorch runs the FSDP2 script of every kind of plan, and its step is that of a single device."""

import pytest

from tests.peers.sharded_plans import ALL, NODE, ONE, Plan, carried_out

pytest.importorskip("torch")

LEVELS = [(2, "100 GB/s"), (2, "100 GB/s")]
CPU = {"device": "cpu"}
PLANS = {
    "DDP": Plan(ONE, ONE, ONE),
    "DDP, recomputed": Plan(ONE, ONE, ONE, recomputes=True),
    "ZeRO-3": Plan(ALL, ALL, ALL),
    "SHARD_GRAD_OP": Plan(ALL, ALL, ALL, keep=True),
    "hpZ": Plan(ALL, ALL, ALL, secondary=NODE),
    "HSDP": Plan(NODE, NODE, NODE),
    "HSDP, recomputed": Plan(NODE, NODE, NODE, recomputes=True),
    "HSDP, float32": Plan(NODE, NODE, NODE, parameter_bytes=4),
    "ZeRO-3, untied": Plan(ALL, ALL, ALL, is_tied=False),
    "SHARD_GRAD_OP, untied": Plan(ALL, ALL, ALL, keep=True, is_tied=False),
    "hpZ, untied": Plan(ALL, ALL, ALL, secondary=NODE, is_tied=False),
    "HSDP, untied": Plan(NODE, NODE, NODE, recomputes=True, is_tied=False),
}


def test_a_step_of_every_baseline(sharding, run_worker):
    """Four ranks: replicated, sharded and kept, in a node, and with a second copy there."""
    methods = ["ddp", "zero3", "shard_grad_op", "mics", "hpz"]
    run_worker("fsdp2_step.py", *(sharding("fsdp2", each, LEVELS, options=CPU) for each in methods))


def test_few_experts_are_sharded_without_padding(sharding, run_worker):
    paths = [sharding("fsdp2", each, LEVELS, options=CPU) for each in ("zero3", "shard_grad_op")]
    run_worker("fsdp2_experts.py", *paths)


def test_shards_that_are_no_neighbours(sharding, run_worker):
    """Where the links between nodes are the faster ones, a group has a device of each node."""
    path = sharding(
        "fsdp2",
        "exhaustive",
        [(2, "1 GB/s"), (2, "200 GB/s")],
        options=CPU,
        policy={"frameworks": ["fsdp2"]},
        limits={"memory": "12 GB"},
    )
    assert "mesh=(2, 2), dims=(1, 2, 1, 2, 1, 1)" in path.read_text()
    run_worker("fsdp2_step.py", path)


def test_weights_and_collectives(run_worker, record_figures, tmp_path):
    for figures in carried_out("fsdp2", PLANS, run_worker, tmp_path):
        record_figures(**figures)
        # DistributedDataParallel reduces so small a model in one bucket.
        calls = 1 if figures["plan"].startswith("DDP") else figures["priced_calls"]
        assert figures["issued_calls"] == calls, figures
        assert figures["issued_bytes"] == figures["priced_bytes"], figures
        assert figures["issued_node_bytes"] == figures["priced_node_bytes"], figures


def test_fp16_with_a_gradient_scaler(run_worker, tmp_path):
    names = "DDP", "hpZ, untied", "HSDP, recomputed"
    plans = {name: PLANS[name]._replace(in_fp16=True) for name in names}
    for figures in carried_out("fsdp2", plans, run_worker, tmp_path):
        assert figures["issued_bytes"] == figures["priced_bytes"], figures


def test_shard_groups_with_a_secondary_copy(run_worker, tmp_path):
    """The template's kind of plan: two groups of two nodes, with hpZ in each node."""
    group = (2, 2)
    plans = {"HSDP with hpZ": Plan(group, group, group, secondary=NODE, is_tied=False)}
    (figures,) = carried_out("fsdp2", plans, run_worker, tmp_path, nodes=4)
    for key in ("calls", "bytes", "node_bytes"):
        assert figures[f"issued_{key}"] == figures[f"priced_{key}"], figures
