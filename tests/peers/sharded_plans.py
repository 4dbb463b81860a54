"""Plans of hierarchical sharding for nodes of two ranks, priced and then carried out."""

import json
from pathlib import Path
from typing import NamedTuple

import planner as pl
from planner.models.hierarchical_sharding.evaluate import shares_of
from planner.models.hierarchical_sharding.evaluation.accounting import CostAccumulator

ONE, NODE, ALL = (1, 1), (2, 1), (2, 2)
MICROBATCHES = 3
LAYER, EMBEDDING = 2 * 32 * 32, 16 * 32
"""Parameters of the model in workers/sharded_training.py."""


class Plan(NamedTuple):
    parameters: tuple[int, int]
    gradients: tuple[int, int]
    optimizer: tuple[int, int]
    secondary: tuple[int, int] | None = None
    keep: bool = False
    recomputes: bool = False
    parameter_bytes: int = 2
    is_tied: bool = True
    in_fp16: bool = False
    gradient_bytes: int = 4


def evaluated(plan, nodes=2):
    """Return the instance, and the result for micro-batches of two sequences."""
    ways = [("none", 1, 0), ("full", 0.1, 1)]
    batch = {"sequences": 2 * MICROBATCHES, "activations": "1 kB", "forward": "1 s"}
    batch |= {
        "backward": "2 s",
        "recomputation": [{"name": x, "activations": y, "forward": z} for x, y, z in ways],
    }
    tables = 1 if plan.is_tied else 2
    embedding = {"parameters": tables * EMBEDDING, "unit_parameters": EMBEDDING, "buckets": tables}
    classes = [
        {"name": "layer", "count": 4, "parameters": LAYER},
        {"name": "embedding", **embedding},
    ]
    levels = [{"name": name, "fanout": 2, "unit_bandwidth": "1 GB/s"} for name in ("gpu", "node")]
    levels[1]["fanout"] = nodes
    widths = {"parameter_bytes": plan.parameter_bytes, "gradient_bytes": plan.gradient_bytes}
    training = {"collectives": "flat_ring", "hybrid_rings": True, "fp16": plan.in_fp16}
    instance = pl.load(
        {
            "problem": "hierarchical_sharding",
            "schema_version": 1,
            "name": "two nodes",
            "topology": {"kind": "hierarchy", "levels": levels},
            "model": {"classes": classes, **widths},
            "training": {"batch": batch, **training},
        }
    )
    names = [schedule.name for schedule in instance.view.schedules]
    schedule = names.index(f"{MICROBATCHES}x2-{'full' if plan.recomputes else 'none'}")
    sharding = {name: getattr(plan, name) for name in ("parameters", "gradients", "optimizer")}
    sharding |= {"secondary": plan.secondary or plan.parameters, "keep": plan.keep}
    given = {"kind": "uniform", "sharding": sharding, "schedule": schedule}
    return instance, pl.evaluate(instance, given)


def priced(instance, result):
    """Return what a step is priced with: collectives, and bytes from a rank and from a node."""
    view, counter = instance.view, CostAccumulator(instance.view)
    for layer, share in zip(view.layers, shares_of(view, result.plan), strict=True):
        counter.add(layer, share.count, share.sharding)
    calls = sent = 0
    for run in counter.total.calls:
        times = run.layers * (1 if run.collective in ("sync", "update") else MICROBATCHES)
        calls += times * run.layer.buckets
        sent += times * float(run.traffic.received.max())
    return {"calls": calls, "bytes": sent, "node_bytes": result.metrics["unit_egress_bytes"][1]}


def carried_out(format, plans, run_worker, folder, nodes=2):
    """Train with the export of each plan, check the weights; yield priced and issued traffic."""
    options = {"device": "cpu"} if format == "fsdp2" else {}
    paths, prices = [], []
    for number, plan in enumerate(plans.values()):
        instance, result = evaluated(plan, nodes)
        path = folder / f"{number}_{'tied' if plan.is_tied else 'untied'}.py"
        paths += pl.export(result, format, path, options=options)
        prices.append(priced(instance, result))
    run_worker("sharded_training.py", format, 2 * nodes, *paths)
    for (name, plan), path, price in zip(plans.items(), paths, prices, strict=True):
        report = json.loads(Path(f"{path}.report").read_text(encoding="utf-8"))
        is_mixed = plan.parameter_bytes == 2
        # The error of the weights is relative to how far three steps move them.
        assert report["error"] < (0.03 if is_mixed else 1e-5), (name, report)
        half = "torch.float16" if plan.in_fp16 else "torch.bfloat16"
        assert report["dtype"] == (half if is_mixed else "torch.float32"), name
        assert report["passes"] == MICROBATCHES * (2 if plan.recomputes else 1), name
        figures = {"plan": name, "weight_error": report["error"]}
        for key, value in price.items():
            figures |= {f"priced_{key}": value, f"issued_{key}": report[key]}
        yield figures
