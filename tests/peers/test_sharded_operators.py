"""PyTorch and JAX run exported plans; loss and gradients are those of a single device."""

import numpy as np
import pytest

import planner as pl
from planner.models.operator_sharding.tables.costs import Costs
from planner.models.operator_sharding.tables.factors import Region
from planner.solvers.operator_sharding.baselines import layout
from planner.solvers.operator_sharding.elimination import Elimination

SHAPE = {"layers": 2, "hidden": 16, "heads": 8, "ffn": 32, "vocabulary": 24, "gated": True}
TRANSFORMER = {"transformer": SHAPE, "batch": 8, "sequence": 8}
EXPERTS = {"moe": {"tokens": 32, "hidden": 8, "ffn": 16, "experts": 4}}


def instance(sizes, model=TRANSFORMER, **more):
    mesh = [
        {"name": f"d{at}", "size": size, "bandwidth": f"{4**at} GB/s"}
        for at, size in enumerate(sizes)
    ]
    device = {"compute": "10 GFLOP/s", "memory_bandwidth": "10 GB/s"}
    head = {"problem": "operator_sharding", "schema_version": 1, "name": "small", "training": {}}
    return head | {"topology": {"dimensions": mesh, "device": device}, "model": model} | more


def at_random(data, seed):
    """Return the result of signatures that are the best for random costs."""
    costs, rng = pl.load(data).costs, np.random.default_rng(seed)
    noisy = [each._replace(seconds=rng.random(len(each.domain))) for each in costs.variables]
    values = Elimination(Costs(noisy, costs.terms)).solve(0.0, Region())
    return pl.evaluate(data, costs.plan(values))


def exported(folder, format, results):
    for number, result in enumerate(results):
        result.save(folder / f"plan{number}.json")
        yield from pl.export(result, format, folder / f"plan{number}.py")


def test_dtensor_on_four_ranks(tmp_path, run_worker):
    """Gradients come out right only if every signature says truly where they appear."""
    pytest.importorskip("torch")
    square = instance([2, 2])
    results = [pl.solve(square, name) for name in ("auto", "fully_sharded", "megatron_sequence")]
    results += [at_random(square, seed) for seed in range(3)]
    results += [at_random(instance([4], policy={"to_partial": True}), 0)]
    results += [pl.solve(instance([4])), pl.solve(instance([4], EXPERTS, pin={"up_0": "e"}))]
    run_worker("dtensor_step.py", *exported(tmp_path, "dtensor", results))


def test_parallelize_plan_on_four_ranks(tmp_path, run_worker):
    pytest.importorskip("torch")
    methods = ("auto", "megatron", "megatron_sequence", "data_parallel")
    results = [pl.solve(instance([4]), name) for name in methods]
    pins = {"ffn_norm_0": "b", "attention_norm_1": "B", "embedding": "h"}
    # The method refuses these pins, since Megatron-LM cannot run them; PyTorch can.
    pinned = pl.load(instance([4], pin=pins))
    nearest = layout("megatron_sequence", pinned)
    results.append(pl.evaluate(pinned, pinned.costs.plan(nearest.values)))
    run_worker("dtensor_step.py", *exported(tmp_path, "parallelize-plan", results))


def test_jax_on_eight_devices(tmp_path, run_worker):
    pytest.importorskip("jax")
    results = [pl.solve(instance([2, 4], pin={"w_head": "S1.2 S1.1"}))]
    results += [pl.solve(instance([2, 4]), "megatron_sequence"), at_random(instance([2, 2, 2]), 0)]
    run_worker("jax_step.py", *exported(tmp_path, "jax", results))
