"""The phases of FSDP2's step in a dense `transformers` model, by hand and against traces."""

import pytest
from fsdp2_traces import TRACES

import planner as pl
from planner.models.hierarchical_sharding.frameworks.peak_memory import _fullest_fsdp2_phase
from planner.models.hierarchical_sharding.proofs.memory_bound import smallest_memory
from planner.results.instance import question_rows
from planner.solvers.hierarchical_sharding.reporting.verdict import verdict

GIB = 2**30
SHAPE = {"layers": 2, "hidden": 8, "heads": 4, "key_value_heads": 2, "feed_forward": 12}
LAYER = 496
"""Parameters of a layer of that shape, with its norms."""


def sharding_job(model, cluster, **job):
    return pl.instance("hierarchical_sharding", cluster=cluster, model=model, job=job)


@pytest.mark.parametrize(
    ("table", "tied", "activations", "expected"),
    [
        # The loss, beside the gathered output layer and the prefetched layer.
        (1600, False, 1e6, 1e6 + 2 * 1600 + 2 * LAYER),
        # The output layer's weights, gradient and reduction.
        (1600, False, 100, 25 + (2 + 2 + 4) * 1600 + 2 * LAYER),
        # A layer's weights and gradient, the next layer, and the previous reduction.
        (80, False, 100, 25 + (2 + 2 + 2 + 4) * LAYER),
        (80, True, 100, 25 + (2 + 2 + 2 + 4) * LAYER + (2 + 2) * 80),
        # The tied table with three gradients, and the first layer's reduction.
        (1600, True, 100, 4 * 2 * 1600 + 4 * LAYER),
    ],
)
def test_the_fullest_phase(table, tied, activations, expected):
    vocabulary = table // 8 - 1  # The final norm counts as one more row.
    model = SHAPE | {"kind": "transformer", "gated": True, "vocabulary": vocabulary, "tied": tied}
    view = sharding_job(model, "H100:4", sequence=8, global_batch=4).view
    assert _fullest_fsdp2_phase(view, activations, loss_share=0.75) == pytest.approx(expected)


@pytest.mark.parametrize("trace", TRACES, ids=lambda trace: trace.model)
def test_the_peak_is_just_above_a_trace(trace):
    instance = trace.instance(trace.model, trace.sequence)
    found = verdict(instance, "fsdp2", trace.plan(instance)).nearest
    assert 1 <= (found.memory + found.overhead) / GIB / trace.gib <= 1.15


def test_llama_70b_fits_on_64_gpus_of_40_gib_as_it_does_in_training():
    instance = sharding_job("llama-3-70b", "A100-40G:64", sequence=2048, global_batch=256)
    result = pl.solve(instance)
    assert result.status == "optimal"
    assert smallest_memory(instance.view).total <= result.metrics["memory"] <= instance.view.memory
    assert (
        "which Trainer's FSDP would reduce in 2 bytes" in dict(question_rows(instance))["assumed"]
    )


def test_the_phases_of_a_model_with_experts_are_summed():
    instance = sharding_job("mixtral-8x7b", "H100:16", sequence=2048, global_batch=16)
    assert {each.loss_share for each in instance.view.schedules} == {None}
