"""The memory of FSDP1 against values worked out by hand, and against traces of Trainer."""

import pytest
from flat_layouts import layout_of
from fsdp1_traces import TRACES

from planner.models.costs.activations.layer import whole_layer
from planner.models.costs.compute import Device
from planner.models.costs.parts import Links, Ring
from planner.models.costs.pricing import model_costs
from planner.models.costs.setting import Setting
from planner.models.costs.widths import widths_of
from planner.models.descriptions.hardware import Calibration
from planner.models.descriptions.job import Adapter
from planner.models.descriptions.transformer import Transformer

DEVICE = Device(1000, 100, Calibration())
LINKS = Links(inside=50, is_mesh=False, domain=4, shard=Ring(0, 1))
FSDP1 = {"framework": "transformers", "sharding": "parameters", "data": 4, "fsdp_version": 1}
OFFLOADED = {"offload": "optimizer", "offload_weights": True}
UNSYNCED = {"micro_batches": 2, "sync_each_batch": False}
LORA = {"adapter": Adapter(rank=2, targets=("q", "v"))}
LAYERS, TABLES = 2 * 480, 2 * 1600
"""Parameters of `small_model`."""
SHARD = 4 / 4
"""Bytes per parameter of a gradient on one of four GPUs."""


def small_model(**changes):
    """A layer has 480 parameters and a table 1,600, so the model has 4,160."""
    shape = {"layers": 2, "hidden": 8, "heads": 4, "key_value_heads": 2, "feed_forward": 12}
    return Transformer(**shape | {"vocabulary": 200, "gated": True} | changes)


def peak(model, sequence=1, **fields):
    return model_costs(model, sequence, layout_of(**FSDP1 | fields), DEVICE, LINKS).peak


def test_the_gradients_of_both_tables_exist_twice_at_the_end_of_the_backward_pass():
    gathered = gradient = 2 * 2 * 1600
    assert peak(small_model()).buffers == gathered + 2 * gradient + 2 * 480


def test_tied_tables_have_three_gradients():
    assert peak(small_model(tied=True)).buffers == 2 * (1600 + 3 * 1600 + 480)


@pytest.mark.parametrize(
    ("fields", "gradients"),
    [
        ({}, SHARD * LAYERS),
        ({"micro_batches": 2}, SHARD * 4160),
        (UNSYNCED, SHARD * LAYERS + 2 * TABLES),
        (UNSYNCED | {"micro_batches": 3}, 2 * 4160),
        (UNSYNCED | {"fsdp_version": 2}, 2 * 4160),
        (UNSYNCED | {"data": 8}, 4 / 8 * LAYERS + 2 * TABLES),
        (OFFLOADED, SHARD * LAYERS),
        (OFFLOADED | {"shard_group": 2}, 4 / 2 * LAYERS),
        (OFFLOADED | UNSYNCED, SHARD * LAYERS + 2 * TABLES),
        (OFFLOADED | {"micro_batches": 2}, SHARD * LAYERS + 2 * TABLES),
        (OFFLOADED | {"micro_batches": 2, "fsdp_version": 2}, 0),
    ],
)
def test_the_gradients_while_the_tables_are_unfinished(fields, gradients):
    assert peak(small_model(), **fields).gradients == gradients


def test_a_pass_without_reductions_frees_no_weights_under_zero2():
    fields = UNSYNCED | {"micro_batches": 3}
    zero2, zero3 = (peak(small_model(), **fields, sharding=x) for x in ("gradients", "parameters"))
    assert zero2.buffers - zero3.buffers == 2 * LAYERS


def test_each_adapter_saves_its_own_input():
    layer = widths_of(small_model()).kinds[0]
    layouts = [layout_of(**FSDP1 | LORA | {"fsdp_version": version}) for version in (1, 2)]
    old, new = (sum(whole_layer(Setting.of(16, each, DEVICE, LINKS), layer)) for each in layouts)
    assert old - new == 2 * 16 * 8


def test_adapters_retain_two_hidden_states_in_each_layer():
    models = [small_model(layers=layers, vocabulary=20) for layers in (40, 41)]
    fewer, more = (peak(each, 64, **LORA, recompute="full").activations for each in models)
    assert more - fewer == 2 * (2 * 64 * 8)


@pytest.mark.parametrize(
    ("name", "sequence", "fields", "traced_gib"),
    [
        ("qwen2.5-32b", 2048, OFFLOADED, 39.23),
        ("qwen2.5-7b", 2048, OFFLOADED | UNSYNCED, 20.15),
        ("qwen2.5-7b", 2048, UNSYNCED | {"data": 8, "sharding": "gradients"}, 42.96),
        ("qwen3-1.7b", 512, OFFLOADED | {"data": 2}, 4.95),
        ("qwen3-4b", 2048, UNSYNCED | {"data": 8}, 17.72),
        ("qwen3-4b", 2048, UNSYNCED | {"data": 8, "fsdp_version": 2}, 17.72),
    ],
)
def test_the_peak_agrees_with_a_trace(name, sequence, fields, traced_gib):
    """Live tensors of Trainer 5.27.1 and PyTorch 2.13 on a CPU, scaled from narrowed models."""
    memory = peak(Transformer.named(name), sequence, recompute="full", loss="full", **fields)
    assert 0.97 <= sum(memory) / 2**30 / traced_gib <= 1.09


def test_full_training_keeps_only_the_checkpoint_of_each_layer():
    models = [small_model(layers=layers, vocabulary=20) for layers in (40, 41)]
    fewer, more = (peak(each, 64, recompute="full").activations for each in models)
    assert more - fewer == 2 * 64 * 8


def test_an_unwrapped_model_is_gathered_whole_beside_two_copies_of_its_gradient():
    memory = peak(small_model(), fsdp_wrap=False)
    assert (memory.buffers, memory.gradients) == (3 * 2 * 4160, 0)


@pytest.mark.parametrize(("version", "traced_gib"), [(1, 0), (2, 73.85 - 22.19)])
def test_with_adapters_only_fsdp2_needs_more_without_wrapping(version, traced_gib):
    model = Transformer.named("qwen2.5-14b")
    fields = {"adapter": Adapter(rank=16), "loss": "full", "recompute": "full"}
    unwrapped = peak(model, 2048, fsdp_version=version, fsdp_wrap=False, **fields)
    wrapped = peak(model, 2048, fsdp_version=version, **fields)
    assert (sum(unwrapped) - sum(wrapped)) / 2**30 == pytest.approx(traced_gib, rel=0.03)


def test_unwrapped_fsdp2_ends_with_two_copies_of_its_gradient_and_their_shard():
    model = small_model(layers=40, vocabulary=20)
    memory = peak(model, fsdp_version=2, fsdp_wrap=False, recompute="full")
    assert (memory.buffers, memory.gradients) == ((2 + 1 / 4) * 2 * (40 * 480 + 2 * 160), 0)


@pytest.mark.parametrize(
    ("name", "sequence", "fields", "traced_gib"),
    [
        ("qwen2.5-7b", 2048, {"data": 8}, 42.38),
        ("qwen2.5-7b", 2048, UNSYNCED, 67.22),
        ("qwen3-1.7b", 512, {"data": 2, "micro_batches": 2}, 20.85),
        ("qwen3-4b", 4096, {}, 32.83),
        ("mistral-7b-v0.3", 1024, {"data": 16}, 32.68),
    ],
)
def test_unwrapped_fsdp2_agrees_with_traces_of_trainer(name, sequence, fields, traced_gib):
    unwrapped = {"fsdp_version": 2, "fsdp_wrap": False, "loss": "full", "recompute": "full"}
    memory = peak(Transformer.named(name), sequence, **unwrapped | fields)
    assert sum(memory) / 2**30 == pytest.approx(traced_gib, rel=0.02)


@pytest.mark.parametrize("trace", TRACES, ids=lambda trace: trace.model)
def test_the_peak_agrees_with_traces_that_no_term_was_chosen_for(trace):
    memory = peak(Transformer.named(trace.model), trace.sequence, loss="full", **trace.fields)
    assert 0.95 <= sum(memory) / 2**30 / trace.gib <= 1.15


def test_zero2_copies_the_last_layers_gradient_before_it_frees_any_weights():
    """A trace of Llama 2 7B with 8 layers peaks there, at 4.52 GiB."""
    model = Transformer.named("llama-2-7b").model_copy(update={"layers": 8})
    fields = OFFLOADED | {"data": 8, "sharding": "gradients", "recompute": "full", "loss": "full"}
    assert sum(peak(model, 256, **fields)) / 2**30 == pytest.approx(4.52, rel=0.02)


@pytest.mark.parametrize(("version", "further_bytes"), [(1, 0), (2, 2)])
def test_an_old_accelerate_widens_the_frozen_weights_only_under_fsdp2(version, further_bytes):
    model = Transformer.named("qwen2.5-14b")  # It has 14.77 billion parameters.
    fields = {"adapter": Adapter(rank=16), "recompute": "full", "fsdp_version": version}
    widened = peak(model, 2048, fsdp2_widens_frozen=True, **fields)
    growth = sum(widened) - sum(peak(model, 2048, **fields))
    assert growth == pytest.approx(further_bytes * 14.77e9 / 4, rel=0.01)
