"""Fine-tuning jobs: the search against brute force, the memory breakdown, and refused options."""

import random

import pytest
from reference_optima.heterogeneous_training import optimum
from repeats import ALL, all_but, repeated

import planner as pl
from planner.models.costs.parts import Memory
from planner.models.heterogeneous_training import evaluate
from planner.models.heterogeneous_training.proofs.check import (
    infeasibility_reasons,
    period_refusal,
    work_bound,
)
from planner.solvers.heterogeneous_training.search.layouts.least_memory import least_memory_plan

LORA = {"adapter": {"rank": 16}}
QLORA = LORA | {"frozen_precision": "nf4"}
TABLES = {"adapter": {"rank": 16, "also_trained": ["embedding", "output"]}}
OFFLOAD = {"offload": "optimizer"}
OPTIONS = (
    LORA,
    QLORA,
    OFFLOAD,
    {"framework": "transformers", "fused_optimizer": False},
    {"framework": "deepspeed"},
    {"master_weights": False, "loss": "full"},
    LORA | {"framework": "megatron"},
    LORA | {"framework": "other"},
)


def described(model="llama-3-8b", gpus=8, **job):
    return {
        "problem": "heterogeneous_training",
        "schema_version": 1,
        "cluster": {"pools": [{"name": "a", "gpu": "H100", "nodes": 1, "gpus_per_node": gpus}]},
        "model": model,
        "job": {"sequence": 4096, "global_batch": 32} | job,
    }


def random_job(seed):
    draw = random.Random(seed)
    clusters = [
        {
            "name": name,
            "nodes": 1,
            "gpus_per_node": 2,
            "gpu": {
                "memory": f"{2 ** draw.uniform(-0.5, 3.5):.3f} GB",
                "peak": f"{draw.randint(60, 200)} TFLOP/s",
                "memory_bandwidth": "1 TB/s",
            },
            "nics": [{"fabric": "ib", "profile": "HDR"}],
        }
        for name in draw.choice(["a", "ab"])
    ]
    model = {"layers": 4, "hidden": 2048, "heads": 16, "vocabulary": 32768}
    model |= {"sequence": draw.choice([256, 2048]), "tied": draw.random() < 0.5}
    model |= draw.choice([{}, {"experts": 2, "experts_per_token": 1, "dense_layers": [0]}])
    search = {"tensor": 1, "context": 1, "expert": 1, "pipeline": [1, 2], "micro_batch": [1, 2]}
    options = OPTIONS[seed % len(OPTIONS)]
    if options.get("framework") not in ("megatron", "other"):
        search = {}
    return pl.load(
        {
            "problem": "heterogeneous_training",
            "schema_version": 1,
            "clusters": clusters,
            "model": model,
            "training": {"global_batch": 4} | options,
            "search": search | {"per_stage": draw.choice([[], ["recompute"]])},
            "limits": {"reserved": False},
        }
    )


@repeated("seed", range(20), quick=[1], in_ci=range(1, 7))
def test_search_and_proofs_agree_with_brute_force(seed):
    instance = random_job(seed)
    result, best = pl.solve(instance), optimum(instance)
    assert pl.verify(result).ok
    if best is None:
        assert result.status == "infeasible"
    else:
        assert result.value == pytest.approx(best)
        assert work_bound(instance) <= best
        assert period_refusal(instance, best * 1.001) is not None


@repeated(
    "options",
    [{}, {"framework": "torchtitan"}, {"master_weights": False}],
    quick=all_but(1),
    in_ci=ALL,
)
def test_a_job_that_does_not_fit_has_a_memory_breakdown_and_a_reason(options):
    instance = pl.load(described("llama-3.3-70b", gpus=4, **options))
    found = evaluate(instance, least_memory_plan(instance.view))
    assert {each.code for each in found.violations} == {"memory-over-limit"}
    sizes = Memory._make(found.metrics[f"memory_{name}"] for name in Memory._fields)
    assert min(sizes) >= 0
    assert max(sizes) == sizes.optimizer
    assert sum(sizes) == pytest.approx(found.metrics["peak_memory"])
    assert infeasibility_reasons(instance)[0].code == "nothing-fits"


def test_short_sequences_are_offered_ddp_and_large_micro_batches():
    view = pl.load(described(sequence=512, global_batch=384, **LORA)).view
    assert view.ranges.shardings == ["none", "gradients", "parameters"]
    assert view.micro_batches == [1, 2, 3, 4, 6, 8, 12, 16, 24, 32, 48, 64, 96, 128]


@pytest.mark.exhaustive
def test_given_byte_counts_survive_and_others_follow_the_options(tmp_path):
    instance = pl.load(described(**OFFLOAD, gradient_bytes=4))
    pl.solve(instance).save(path := tmp_path / "result.json")
    assert pl.verify(path).ok
    assert pl.load(instance.data()).training.gradient_bytes == 4
    stored = pl.load(described(framework="transformers")).data()
    stored["training"]["master_weights"] = False
    assert pl.load(stored).training.optimizer_bytes == 4


def test_offloading_moves_the_optimizer_state_to_host_memory():
    metrics = pl.solve(pl.load(described(**OFFLOAD))).metrics
    assert metrics["host_memory"] == 16 * 8_030_261_248
    assert metrics["memory_optimizer"] == 0


@pytest.mark.parametrize(
    ("options", "search", "field"),
    [
        (LORA, {"tensor": 2}, "search.tensor"),
        (LORA, {"sharding": "optimizer"}, "search.sharding"),
        (TABLES | {"model": "qwen3-4b"}, {"sharding": "parameters"}, "search.sharding"),
        (OFFLOAD, {"sharding": "none"}, "search.sharding"),
        (QLORA | {"framework": "deepspeed"}, {"sharding": "parameters"}, "search.sharding"),
    ],
)
def test_a_layout_that_trainer_cannot_run_is_infeasible_and_names_its_field(options, search, field):
    result = pl.solve(pl.load(described(**options) | {"search": search}))
    assert [(each.code, each.constraint) for each in result.why] == [("no-setting", field)]


@pytest.mark.parametrize(
    ("instance", "field"),
    [
        (described(frozen_precision="nf4"), "frozen_precision"),
        (described(**QLORA, framework="megatron"), "frozen_precision"),
        (described(**TABLES, framework="megatron"), "adapter"),
        (described(**OFFLOAD, framework="transformers"), "offload"),
        (described(**OFFLOAD, optimizer="muon"), "optimizer"),
        (described(**LORA, precision="fp8"), "precision"),
        (described("mixtral-8x7b", adapter={"rank": 8, "targets": ["up"]}), "adapter"),
        (described(**LORA) | {"problem": "hierarchical_sharding"}, "adapter"),
        (described(framework="transformers") | {"problem": "hierarchical_sharding"}, "framework"),
        (described(**OFFLOAD) | {"problem": "operator_sharding"}, "offload"),
    ],
)
def test_an_unsupported_option_is_refused_at_its_field(instance, field):
    with pytest.raises(pl.InputError, match=rf"-unsupported\] job\.{field}:"):
        pl.load(instance)
