"""The memory of DeepSpeed against values worked out by hand, and against traces of DeepSpeed."""

import pytest
from flat_layouts import layout_of

from planner.models.costs.activations.layer import whole_layer
from planner.models.costs.compute import Device
from planner.models.costs.layout import ZERO_STAGES
from planner.models.costs.parts import Links, Ring
from planner.models.costs.pricing import allocatable_bytes, model_costs, reserved_bytes
from planner.models.costs.setting import Setting
from planner.models.costs.widths import widths_of
from planner.models.descriptions.hardware import Calibration
from planner.models.descriptions.job import Adapter
from planner.models.descriptions.transformer import Transformer, model_fields_of

GIB = 2**30
DEVICE = Device(1000, 100, Calibration())
LINKS = Links(inside=50, is_mesh=False, domain=4, shard=Ring(0, 1))
SHAPE = {"layers": 2, "hidden": 8, "heads": 4, "key_value_heads": 2, "feed_forward": 12}
SMALL = Transformer(**SHAPE, vocabulary=200, gated=True)
"""A layer has 480 parameters and a table 1,600, so the model has 4,160."""

OFFLOAD = {"offload": "optimizer"}
ALL_OFFLOADED = OFFLOAD | {"offload_weights": True}
OVERLAP = {"overlap_gradients": True}
AUTO = {"reduce_bucket_size": "auto"}
SWIFT = {"reduce_bucket_size": 200_000_000}
WIDE = {"gradient_bytes": 4}
FULL = {"recompute": "full"}
TWICE = {"micro_batches": 2}


def lora(rank, *, wide=True, **fields):
    adapter = Adapter(rank=rank, target_modules=("linear-names",), **fields)
    return {"adapter": adapter, "wide_adapters": wide}


def named(name):
    return Transformer.model_validate(model_fields_of(name))


def zero(stage, gpus, fields):
    usual = {"framework": "deepspeed", "loss": "full"}
    return layout_of(sharding=ZERO_STAGES[stage], data=gpus, **usual | fields)


def costs(model, stage, gpus, fields, sequence=1):
    return model_costs(model, sequence, zero(stage, gpus, fields), DEVICE, LINKS)


def saved(model, stage, gpus, fields):
    """Return the bytes that the last layer saves of one token."""
    setting = Setting.of(1, zero(stage, gpus, fields), DEVICE, LINKS)
    return sum(whole_layer(setting, widths_of(model).kinds[-1]))


@pytest.mark.parametrize(
    ("stage", "gpus", "fields", "further"),
    [
        # The buffer for the largest tensor, the buckets, and the float64 copy of the owned part.
        (2, 1, {}, 2 * 1600 + 2 * 100 + 8 * 1600),
        (2, 4, {}, 2 * 1600 + 2 * 100 + 8 * 4160 / 4),
        (2, 4, OVERLAP, 2 * 1600 + 4 * 100 + 8 * 4160 / 4),
        (2, 4, AUTO, 2 * 1600 + 2 * 8**2 + 8 * 4160 / 4),
        # 32-bit gradients are summed in a partition, and not in `BF16_Optimizer`.
        (1, 4, WIDE | TWICE, 2 * 1600 + 4 * 100 + 4 * 4160 / 4 + 8 * 4160 / 4),
        (2, 4, WIDE, 2 * 1600 + 4 * 100 + 4 * 4160 / 4 + 8 * 4160 / 4),
        # The bucket, the whole gathered model, and a shard in 16 and in 64 bits.
        (3, 4, {}, 2 * 100 + 2 * SMALL.parameters + (2 + 8) * 1600 / 4),
    ],
)
def test_offloading_peaks_at_the_norm_of_the_heads_gradient(stage, gpus, fields, further):
    peak = costs(SMALL, stage, gpus, OFFLOAD | {"reduce_bucket_size": 100} | fields).peak
    assert peak.buffers == 2 * 1600 + further


def test_zero3_widens_a_large_shard_in_chunks():
    table, matrix = 128256 * 8192, 8192 * 28672
    peak = costs(named("llama-3-70b"), 3, 1, ALL_OFFLOADED | AUTO).peak
    assert peak.buffers == 2 * 8192**2 + 2 * (table + matrix) + (2 + 2 + 4) * table


def test_a_partition_holds_at_least_the_largest_tensor():
    peak = costs(SMALL, 2, 64, {"reduce_bucket_size": 100}).peak
    assert peak.buffers == 2 * (1600 + 1600 + 100 + 100)


def test_oversized_gradients_take_the_place_of_freed_activations():
    fields = FULL | TWICE | OFFLOAD | AUTO
    short, long = (costs(named("mistral-7b-v0.1"), 2, 1, fields, s).peak for s in (64, 128))
    assert short.buffers - long.buffers == 32 * 2 * 4096 * 64


def test_more_live_parameters_take_two_bytes_each():
    default, more = (
        costs(named("llama-3-70b"), 3, 64, {"live_parameters": count}, 4096).peak.buffers
        for count in (10**9, 3 * 10**9)
    )
    assert more - default == 2 * (3 * 10**9 - 128256 * 8192)  # A table exceeds the default.


@pytest.mark.parametrize(
    ("model", "gpus", "fields", "parameters"),
    [
        ("qwen3-30b", 8, {}, 128 * 3 * 2048 * 768),
        ("qwen3-30b", 1, ALL_OFFLOADED, 128 * 3 * 2048 * 768),
        ("qwen3-30b", 1, {}, 0),
        ("qwen3-30b", 8, FULL, 0),
        ("gpt-oss-20b", 8, {}, 0),
        ("llama-4-scout", 8, {}, 0),
    ],
)
def test_zero3_keeps_the_gathered_experts(model, gpus, fields, parameters):
    assert (
        saved(named(model), 3, gpus, fields) - saved(named(model), 2, gpus, fields)
        == 2 * parameters
    )


@pytest.mark.parametrize(
    ("fields", "per_input"),
    [
        (lora(2), 4),
        (lora(2, dropout=0.1), 4 + 1),
        (lora(2, wide=False, dropout=0.1), 2 + 1),
        (lora(2) | ALL_OFFLOADED, 0),
    ],
)
def test_wide_adapters_of_zero3_save_their_own_inputs(fields, per_input):
    shared = saved(SMALL, 3, 4, lora(2, wide=False))
    assert saved(SMALL, 3, 4, fields) - shared == per_input * (6 * 8 + 12)


def test_wide_adapters_double_their_weights_gradients_and_bucket():
    fields = FULL | {"reduce_bucket_size": 100}
    narrow, wide = (
        costs(SMALL, 3, 4, fields | lora(2, wide=is_wide), 64).peak for is_wide in (False, True)
    )
    trained = 2 * 2 * (16 + 12 + 12 + 16 + 3 * 20)
    assert wide.buffers - narrow.buffers == 2 * 100 + (2 + 2) * trained / 4


def test_frozen_matrices_of_zero3_save_their_inputs():
    fields = {"adapter": Adapter(rank=2, targets=("q",))}
    assert saved(SMALL, 3, 4, fields) - saved(SMALL, 2, 4, fields) == 2 * (8 + 12)


@pytest.mark.parametrize(
    ("model", "stage", "gpus", "sequence", "fields", "traced_gib"),
    [
        ("llama-3.2-1b", 0, 4, 2048, FULL | TWICE, 23.02),
        ("llama-3.2-1b", 1, 8, 2048, SWIFT, 10.31),
        ("llama-3.2-1b", 1, 8, 1024, FULL | TWICE | lora(16, wide=False), 4.83),
        ("mistral-7b-v0.1", 1, 4, 8192, SWIFT, 85.94),
        ("qwen2.5-7b", 2, 8, 4096, {"loss": "fused"}, 52.76),
        ("qwen2.5-14b", 2, 8, 512, TWICE | AUTO | OVERLAP, 61.96),
        ("qwen2.5-7b", 2, 1, 1024, FULL | TWICE | OFFLOAD, 21.42),
        ("mistral-7b-v0.1", 2, 1, 1024, FULL | TWICE | OFFLOAD | AUTO | OVERLAP, 25.03),
        ("mixtral-8x7b", 2, 8, 512, FULL | OFFLOAD, 98.6),
        ("qwen3-8b", 3, 8, 1024, FULL, 21.91),
        ("qwen2.5-14b", 3, 8, 1024, FULL | TWICE | ALL_OFFLOADED | AUTO | lora(8), 4.29),
        ("llama-3.1-70b", 3, 4, 1024, OFFLOAD | AUTO | lora(8), 88.53),
        ("qwen3-30b", 3, 32, 2048, {"micro_batch": 2}, 118.74),
        ("mixtral-8x7b", 3, 8, 2048, FULL | TWICE | {"loss": "fused"}, 94.61),
    ],
)
def test_peaks_follow_traces(model, stage, gpus, sequence, fields, traced_gib):
    """The live tensors of DeepSpeed 0.20.3 and transformers 5.27, with `meta` as the GPU."""
    peak = costs(named(model), stage, gpus, fields, sequence).peak
    assert 0.985 < sum(peak) / GIB / traced_gib < 1.025


@pytest.mark.parametrize(("stage", "counts_gradients"), [(2, True), (3, False)])
def test_the_cache_is_a_share_of_the_short_lived_memory(stage, counts_gradients):
    found = costs(SMALL, stage, 4, TWICE, 64)
    peak = found.peak
    lasting = peak.weights + peak.optimizer + (0 if counts_gradients else peak.gradients)
    assert found.cache == pytest.approx(0.3 * (sum(peak) - lasting))
    assert costs(SMALL, stage, 4, {"framework": "transformers"}).cache == 0


def test_a_full_gpu_keeps_only_part_of_the_cache():
    fit = Calibration(reserved_share=0.25, reserved_size="1 GiB")
    reserved = [reserved_bytes(a * GIB, fit, 20 * GIB, 100 * GIB) / GIB for a in (40, 68, 80)]
    assert reserved == pytest.approx([51 + 20, 98.5, 101 + 7])

    limits = [allocatable_bytes(100 * GIB, fit, cache * GIB) / GIB for cache in (0, 5, 20)]
    assert limits == pytest.approx([97.5 / 1.25, 92.5 / 1.25, 90.5 / 1.25])
