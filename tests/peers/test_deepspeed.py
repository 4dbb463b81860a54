"""DeepSpeed takes the file of every ZeRO stage, and its step is that of plain PyTorch."""

import itertools
import json
from types import SimpleNamespace

import pytest

import planner as pl
from planner.models.costs.deepspeed import LIVE_PARAMETERS
from planner.models.hierarchical_sharding.frameworks.precision import qgz_obstacle

pytest.importorskip("deepspeed")

STAGES = {"ddp": 0, "zero1": 1, "zero2": 2, "zero3": 3}


@pytest.mark.parametrize("method", STAGES)
def test_a_step_of_every_stage(sharding, run_worker, method):
    """Two ranks, with parameters and gradients of 2 and 4 bytes."""
    # There is no stage 0 with gradients wider than the parameters.
    widths = [(4, 4), (2, 2), (2, 4)][: 2 if method == "ddp" else 3]
    paths = [sharding("deepspeed", method, [(2, "100 GB/s")], widths=each) for each in widths]
    for path in paths:
        assert json.loads(path.read_text())["zero_optimization"]["stage"] == STAGES[method]
    run_worker("deepspeed_step.py", *paths)


@pytest.mark.parametrize("method", ["zero1", "zero2", "zero3"])
def test_a_step_in_fp16(sharding, run_worker, method):
    """The files for V100 and T4, with DeepSpeed's own loss scaling."""
    levels, training = [(2, "100 GB/s")], {"microbatches": 2, "fp16": True}
    paths = [
        sharding("deepspeed", method, levels, widths=widths, training=training)
        for widths in [(2, 2), (2, 4)]
    ]
    assert all(json.loads(path.read_text())["fp16"]["enabled"] for path in paths)
    run_worker("deepspeed_step.py", *paths)


def test_stage_0_does_not_learn_in_fp16(sharding, run_worker):
    """Why it is refused: DeepSpeed divides the gradients by a loss scale that it never applied."""
    path = sharding("deepspeed", "ddp", [(2, "100 GB/s")], widths=(2, 2))
    path.write_text(path.read_text().replace("bf16", "fp16"))
    with pytest.raises(AssertionError, match=r"\((0\.4717)\d*, \1\d*\)"):  # The loss stays.
        run_worker("deepspeed_step.py", path)


SHAPES = {
    "gpt-neox-20b": ("gpt_neox", 6144, 24576, 50432, 1),
    "llama-2-7b": ("llama", 4096, 11008, 32000, 1),
}
"""Type, hidden size, feed-forward width, vocabulary, and query heads per key."""
LAYERS = 12


def test_zero_3_makes_the_priced_calls(run_worker, tmp_path):
    views = {}
    for name, shape in SHAPES.items():
        instance = pl.instance(
            "hierarchical_sharding",
            cluster="frontier:2",
            model={"base": name, "layers": LAYERS},
            job={"sequence": 1024, "global_batch": 16, "framework": "deepspeed"},
        )
        (path,) = pl.export(pl.solve(instance, "zero3"), "deepspeed", tmp_path / f"{name}.json")
        path.with_suffix(".shape").write_text(json.dumps([*shape, LAYERS]))
        views[path] = instance.view
    run_worker("deepspeed_calls.py", *views)

    for path, view in views.items():
        issued = json.loads(path.with_suffix(".report").read_text())
        priced = view.buckets.zero3
        assert issued["forward"] == pytest.approx(priced.gathers, rel=0.1), path
        assert issued["reductions"] == pytest.approx(priced.reductions, abs=2), path

        # The last parameters stay gathered for the backward pass, which is not credited.
        freed = 1 - LIVE_PARAMETERS / view.parameters
        assert 0.9 * freed * priced.gathers <= issued["backward"] <= 1.1 * priced.gathers, path


def sends_4_bits(shapes, nodes, monkeypatch):
    """Return whether DeepSpeed's reduction splits each gradient evenly, and without a fallback.

    The GPU kernels are replaced by the shapes of their results.
    """
    import torch
    from deepspeed.runtime.comm import coalesced_collectives as collectives

    def empty(*shape):
        return torch.empty(shape, device="meta")

    def all_to_all(output, values, group):
        if len(values) % group:
            raise ValueError("uneven split")

    def fall_back(tensors):
        raise ValueError("16 bits")

    kernels = SimpleNamespace(
        Symmetric=None,
        swizzle_quant=lambda x, groups, *_: (empty(x.numel() // 2), empty(groups, 1)),
        quantized_reduction=lambda x, *sizes: (empty(len(x) // 8), empty(sizes[2], 1)),
        dequantize=lambda x, *_: empty(2 * len(x)),
    )
    replaced = {
        "quantizer_module": kernels,
        "all_to_all_single": all_to_all,
        "reduce_scatter_coalesced": fall_back,
        "dist": SimpleNamespace(get_world_size=lambda: 8 * nodes, get_rank=lambda: 0),
        "get_accelerator": lambda: SimpleNamespace(device_count=lambda: 8),
    }
    for name, value in replaced.items():
        monkeypatch.setattr(collectives, name, value)

    gradients = [empty(*shape) for shape in shapes]
    try:
        collectives.all_to_all_quant_reduce(gradients, {"local_0": 8, "global_0": nodes})
    except ValueError:
        return False
    return True


def test_4_bit_gradients_are_offered_where_deepspeed_sends_them(monkeypatch):
    outcomes = set()
    for name, nodes in itertools.product(SHAPES, (2, 3, 4, 6, 16, 32, 48, 64)):
        _, hidden, feed_forward, vocabulary, _ = SHAPES[name]
        shapes = [(side, hidden) for side in (hidden, feed_forward, vocabulary)]
        instance = pl.instance(
            "hierarchical_sharding",
            cluster=f"frontier:{nodes}",
            model=name,
            job={"sequence": 1024, "global_batch": 8 * nodes},
            precision={"gradients": 4},
        )
        works = sends_4_bits(shapes, nodes, monkeypatch)
        assert (qgz_obstacle(instance.view) is None) == works, (name, nodes)
        outcomes.add(works)
    assert outcomes == {False, True}
