"""Under an exported TorchTitan recipe, FSDP2 issues the collectives that were priced."""

import json

import pytest
from launch_plans import job, pipeline

import planner as pl
from planner.models.costs.compute import Device
from planner.models.costs.schedule import end_units, scheduled
from planner.models.costs.setting import Setting
from planner.models.costs.traffic import stage_traffic
from planner.models.heterogeneous_training.costs.part_costs import NO_RINGS
from tests.peers.test_training_launch import launch_of, needs, reports

MICRO_BATCHES = 4
MODEL = {
    "layers": 4,
    "hidden": 64,
    "heads": 4,
    "key_value_heads": 2,
    "feed_forward": 128,
    "vocabulary": 256,
    "gated": True,
    "sequence": 32,
}
LAYER = 64 * (64 + 32 + 32 + 64 + 3 * 128)
TABLE = 256 * 64
NORM_SHARE = 64 / TABLE
"""Prices leave out the norms' vectors, which add at most this to the matrices of a unit."""

HSDP = {"data": 4, "sharding": "parameters", "shard_group": 2}
PLAIN = {
    "ZeRO-1": ({}, {}, pipeline([4], data=2, sharding="optimizer")),
    "ZeRO-1, one micro-batch": (
        {},
        {"global_batch": 2},
        pipeline([4], data=2, sharding="optimizer"),
    ),
    "ZeRO-2": ({}, {}, pipeline([4], data=2, sharding="gradients")),
    "ZeRO-3": ({}, {}, pipeline([4], data=2, sharding="parameters")),
    "HSDP": ({}, {}, pipeline([4], **HSDP)),
    "DDP, bf16 gradients": ({}, {"gradient_bytes": 2}, pipeline([4], data=2, sharding="none")),
}
"""Changes of the model and of the job, and the plan."""
TIED = {"tied": True}
CHUNKED = {"loss_chunks": 2}
FURTHER = {
    "ZeRO-2, tied": (TIED, {}, pipeline([4], data=2, sharding="gradients")),
    "ZeRO-1, chunked loss": ({}, CHUNKED, pipeline([4], data=2, sharding="optimizer")),
    "ZeRO-1, tied, selective": (
        TIED,
        {},
        pipeline([4], 1, "selective", data=2, sharding="optimizer"),
    ),
    "HSDP, full recomputation": ({}, {}, pipeline([4], 1, "full", **HSDP)),
    "ZeRO-3, tied, chunked loss": (TIED, CHUNKED, pipeline([4], data=2, sharding="parameters")),
    "HSDP, tied, chunked loss": (TIED, CHUNKED, pipeline([4], **HSDP)),
    "DDP, tied, chunked loss, one micro-batch": (
        TIED,
        CHUNKED | {"global_batch": 2},
        pipeline([4], data=2, sharding="none"),
    ),
    "ZeRO-1, chunked loss, one micro-batch": (
        {},
        CHUNKED | {"global_batch": 2},
        pipeline([4], data=2, sharding="optimizer"),
    ),
    "HSDP, tied, chunked loss, one micro-batch": (
        TIED,
        CHUNKED | {"global_batch": 4},
        pipeline([4], **HSDP),
    ),
    "ZeRO-2, two stages": ({}, {}, pipeline([1, 3], data=2, sharding="gradients")),
    "ZeRO-3, interleaved, full recomputation": (
        {},
        {},
        pipeline([2, 2], 1, "full", data=2, interleave=2, sharding="parameters"),
    ),
}


def exported(cases, folder):
    """Return the result of each case by the path of its recipe."""
    results = {}
    for number, (model, training, plan) in enumerate(cases.values()):
        usual = {"global_batch": MICRO_BATCHES * plan["data"], "framework": "torchtitan"}
        instance = job(MODEL | model, **usual | training)
        result = pl.evaluate(instance, plan)
        (path,) = pl.export(result, "torchtitan", folder / f"recipe{number}.py")
        results[path] = result
    return results


def priced(result, stage):
    """Return the collectives of a GPU of a stage, and its bytes in the job's network traffic."""
    launch = launch_of(result)
    view, model, layout = launch.view, launch.model, launch.costs.layouts[stage]
    spans = launch.costs.chunk_ranges[stage :: layout.pipeline]
    layers = [layer for span in spans for layer in range(*span)]
    units = ["layer"] * len(layers)
    first, last = end_units(layout, is_tied=model.tied)
    if stage == 0:
        layers.append(-1)
        units.append(first)
    if stage == layout.pipeline - 1:
        layers.append(model.layers)
        units += [] if model.tied else [last]

    def calls(gather=0, reduction=0, among_copies=0):
        # An all-reduce among the copies is priced as two reduce-scatters.
        each = (scheduled(layout, unit, gather, reduction, 0, among_copies / 2) for unit in units)
        return sum(transfers.per_iteration(layout.micro_batches) for transfers in each)

    counts = {
        "all_gather": calls(gather=1),
        "reduce_scatter": calls(reduction=1),
        "all_reduce": calls(among_copies=layout.shards < layout.replicas),
    }
    if layout.sharding == "none":  # An all-reduce is priced as two reduce-scatters.
        counts |= {"reduce_scatter": 0, "all_reduce": counts["reduce_scatter"] / 2}
    device = Device.of(view.clusters[0].gpu, view.constants[0])
    setting = Setting.of(launch.sequence, layout, device, view.prices.links(0, NO_RINGS))
    traffic = stage_traffic(model, setting, layers, node_gpus=1)
    return {"calls": counts, "bytes": sum(sent.size for sent in traffic.values())}


def compare(cases, results, found, record_figures, tolerance):
    for name, result, report in zip(cases, results.values(), found, strict=True):
        issued = report["stages"]
        expected = [priced(result, stage) for stage in range(len(result.plan.stages))]
        record_figures(
            plan=name,
            priced_calls=int(sum(sum(x["calls"].values()) for x in expected)),
            issued_calls=sum(sum(x["calls"].values()) for x in issued),
            priced_bytes=float(sum(x["bytes"] for x in expected)),
            issued_bytes=sum(x["bytes"] for x in issued),
        )
        assert [x["calls"] for x in issued] == [x["calls"] for x in expected], name
        sizes = [x["bytes"] for x in expected]
        assert [x["bytes"] for x in issued] == pytest.approx(sizes, rel=tolerance, abs=0), name


@needs("torch", "2")
def test_fsdp2_under_the_settings_of_a_recipe(run_worker, record_figures, tmp_path):
    results = exported(PLAIN, tmp_path)
    for path in results:
        path.with_suffix(".units").write_text(json.dumps([TABLE, *[LAYER] * 4, TABLE]))
    found = reports(run_worker, "fsdp2_settings.py", list(results))
    compare(PLAIN, results, found, record_figures, tolerance=0)


@needs("torchtitan", "0.5")
def test_torchtitans_trainer(run_worker, record_figures, tmp_path):
    cases = PLAIN | FURTHER
    results = exported(cases, tmp_path)
    found = reports(run_worker, "fsdp2_trainer.py", list(results))
    compare(cases, results, found, record_figures, tolerance=NORM_SHARE)
