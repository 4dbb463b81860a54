"""The kernels, collectives and activations of a layer against values worked out by hand.

`tests/support/hand_priced.py` describes the models, the layout and the GPU.
"""

import pytest
from hand_priced import (
    ALL_REDUCE,
    COMPUTE,
    DENSE,
    DEVICE,
    FIT,
    LINKS,
    MOE,
    MOE_KEPT,
    RING,
    SMALL,
    SMALL_TENSORS,
    WAITS,
    layer,
    priced,
    setting,
)
from pytest import approx  # noqa: PT013

from planner.models.costs import groups
from planner.models.costs.activations.layer import whole_layer
from planner.models.costs.compute import Device
from planner.models.costs.flop import training_flop
from planner.models.costs.kernels.host import host_seconds
from planner.models.costs.kernels.layer import layer_kernels
from planner.models.costs.kernels.rates import precision_gain
from planner.models.costs.memory import kv_bytes
from planner.models.costs.passes import layer_passes
from planner.models.costs.pricing import layer_kinds
from planner.models.costs.traffic import stage_traffic
from planner.models.costs.widths import widths_of
from planner.models.descriptions.hardware import Package
from planner.models.descriptions.transformer import Transformer

PAIR = Package(dies=2, bandwidth="100 B/s")


def test_kernel_times_of_a_dense_layer_match_the_hand_calculation():
    assert layer_kernels(setting(), layer())._asdict() == approx(
        {
            "products": 2 * 24 * 240 / 500 + 5 * 240 / 100,
            "core": 12 * (8 + 3 * 2) * (32 + 7 * 4) / (500 * 0.8),
            "norms": 11 * 12 * 8 / 100,
            "inner": 2 * 24 * (36 + 8 + 8 + 8) / 2 / 100,
            **{"experts": 0, "expert_inner": 0, "routing": 0, "adapters": 0, "fixed": 0.5},
        }
    )


def test_kernel_times_of_latent_attention_and_experts_match_the_hand_calculation():
    # One GPU has whole experts, which run at 750 / (1 + 2 / 8) = 600 FLOP/s.
    assert layer_kernels(setting(), layer(MOE))._asdict() == approx(
        {
            "products": (2 * 24 * 206 + 2 * 12 * 160) / 500 + 5 * (206 + 160) / 100,
            "core": 12 * 14 * (2 * 4 * (3 + 3) + 28) / 400,
            "norms": 10.56,
            "inner": 2 * 24 * (18 + 12 + 12 + 24) / 2 / 100,
            "experts": 2 * 12 * 3 * 96 / (600 * 0.9) + 3 * 4 * 96 / 100,
            "expert_inner": 2 * 12 * 3 * 12 / 100,
            "routing": (4 + 6) * 12 * 3 * 8 / 100 + 0.9,
            "adapters": 0,
            "fixed": 0.5,
        }
    )


@pytest.mark.parametrize(
    ("model", "changes", "term", "expected"),
    [
        (DENSE, {"precision": "fp8"}, "products", 23.04 / 1.6 + 12),
        (DENSE, {"precision": "mxfp8"}, "products", 23.04 / 1.5 + 12),
        (DENSE, {"precision": "nvfp4"}, "products", 23.04 / 2.4 + 12),
        (DENSE, {"precision": "fp8"}, "core", 25.2),
        (DENSE, {"precision": "fp8"}, "inner", 3.5 * 720 / 100),
        (DENSE, {"flash_attention": False}, "core", 12 * 16 * (32 / 500 + 13 * 4 / 100)),
        (DENSE, {"sequence_parallel": False}, "norms", 21.12),
        # Four GPUs at 375 FLOP/s; each has one of the two heads of keys and values.
        (DENSE, {"tensor": 4}, "products", 2 * 24 * (104 + 32) / 375 + 5 * 136 / 100),
        (DENSE, {"tensor": 4}, "inner", 2 * 24 * (52 / 4 + 4) / 100),
        (MOE, {"sequence_parallel": False}, "products", 2 * 24 * 366 / 500 + 18.3),
        (MOE, {"precision": "fp8"}, "experts", 12.8 / 1.6 + 11.52),
        (MOE, {"expert_tensor": 2}, "experts", 6912 / (500 * 0.9) + 3 * 4 * 48 / 100),
        (MOE, {"expert_tensor": 2}, "routing", (4 + 12) * 2.88 + 0.9),
        (MOE, {"expert": 8}, "routing", 4 * 2.88 + 0.9),
        (MOE, {"dispatcher": "deepep", "cuda_graphs": "partial"}, "routing", 11.52 + 0.405),
    ],
)
def test_each_setting_changes_its_kernel_time_as_calculated_by_hand(model, changes, term, expected):
    found = layer_kernels(setting(**changes), layer(model))
    assert getattr(found, term) == approx(expected)


@pytest.mark.parametrize(
    ("changes", "experts"),
    [
        ({}, 4),
        ({"expert": 1}, 8),
        ({"expert_tensor": 2}, 4),
        ({"cuda_graphs": "partial"}, 4),
        ({"cuda_graphs": "full"}, 0),
        ({"framework": "torchtitan"}, 0),
    ],
)
def test_megatron_launches_each_expert_of_a_gpu(changes, experts):
    slow = DEVICE._replace(fit=FIT.model_copy(update={"expert_time": 0.7}))
    before = layer_kernels(setting(**changes), layer(MOE))
    after = layer_kernels(setting(device=slow, **changes), layer(MOE))
    assert after.routing - before.routing == approx(0.7 * experts)


def test_latent_experts_get_compressed_tokens():
    """An expert has 3 x 2 x 4 = 24 parameters, and the two projections 2 x 8 each."""
    model = Transformer(**MOE.model_dump() | {"expert_latent": 2})
    assert model.parameters - MOE.parameters == 2 * (32 + 8 * (24 - 96))
    found = layer_kernels(setting(), layer(model))
    assert found.products == approx((2 * 24 * 206 + 2 * 12 * 192) / 500 + 5 * (206 + 192) / 100)
    # Matrices of width 2 run at 750 / (1 + 2 / 2) = 375 FLOP/s.
    assert found.experts == approx(2 * 12 * 3 * 24 / (375 * 0.9) + 3 * 4 * 24 / 100)
    assert found.routing == approx((4 + 6) * 12 * 3 * 2 / 100 + 0.9)
    assert whole_layer(setting(), layer(model)).expert_inputs == approx(
        SMALL_TENSORS * 2 * 12 * 3 * 2
    )
    sent = [stage_traffic(x, setting(), [0], node_gpus=1)["experts"].size for x in (model, MOE)]
    assert sent[0] == approx(sent[1] * 2 / 8)
    assert sent[0] > 0


def test_full_attention_layers_use_their_own_head_shape_for_parameters_and_kv_cache():
    """Layer 0 has 4 + 2 + 2 heads of width 2; layer 1 has 4 + 1 of width 6."""
    own = {"full_head_size": 6, "full_key_value_heads": 1, "full_keys_as_values": True}
    model = Transformer(**SMALL, key_value_heads=2, window=4, full_attention_every=2, **own)
    windowed, full = widths_of(model).kinds
    assert (windowed.divided, windowed.key_value) == (2 * 64 + 288, 2 * 32)
    assert (full.divided, full.key_value) == (2 * 24 * 8 + 288, 6 * 8)
    assert (full.attention.queries, full.attention.keys_and_values) == (24, 12)
    assert (full.norms, full.tensor_blocks) == (2, 2)
    assert kv_bytes(model, 16) == 2 * (4 * 8 + 16 * 12)


def test_fp8_gives_no_speedup_on_a_gpu_without_an_fp8_peak():
    assert precision_gain(setting(device=Device(1000, 100, FIT), precision="fp8")) == 1


@pytest.mark.parametrize(("chunked", "seen"), [(None, 4 - 16 / 32), (True, 2)])
def test_windowed_attention_costs_only_the_tokens_in_its_window(chunked, seen):
    model = Transformer(**SMALL, window=4, chunked=chunked, full_attention_every=2)
    assert layer_kinds(model) == (0, 1)
    cores = [layer_kernels(setting(), x).core for x in widths_of(model).kinds]
    assert cores == approx([12 * (seen + 6) * 60 / 400, 25.2])
    products = 2 * (2 * 544 + 160)
    assert training_flop(model, 16, causal=True) == 3 * (products + 32 * (seen + 8))
    assert training_flop(model, 16, causal=False) == 3 * (products + 32 * (4 + 16))


def test_a_mamba_block_counts_its_matrices():
    """Its input matrix has 2 x 6 + 2 x 5 + 2 = 24 rows, and its output matrix 6 columns."""
    sizes = {"mamba_heads": 2, "mamba_head_size": 3, "mamba_groups": 1, "mamba_state_size": 5}
    block = layer(Transformer(**SMALL, blocks="M-", **sizes))
    total = 2 * 24 * 120 / 500 + 5 * 1.2 + 10.56 / 2 + 2 * 24 * 15 / 100 + 0.25
    assert layer_passes(setting(), block).forward == approx(total + ALL_REDUCE + 0.75)
    # The scan's result is saved before and after its gate, and the input again, transposed.
    per_token = 4 * 8 + 2 * 30 + 2 * 2 * 6 + 2 * 8
    assert sum(whole_layer(setting(), block)) == approx(SMALL_TENSORS * 12 * per_token)
    assert host_seconds(setting(), block) == approx(1.5 + 0.7)


@pytest.mark.parametrize(("graphs", "share"), [("none", 1), ("partial", 0.45), ("full", 0)])
def test_host_launch_time_matches_the_hand_calculation_for_each_cuda_graph_mode(graphs, share):
    found = host_seconds(setting(context=4, cuda_graphs=graphs), layer(MOE))
    assert found == approx(share * (3 + 0.7 + 3 * 0.3 + 5))


def test_launch_time_determines_the_pass_time_if_the_host_is_slower_than_the_gpu():
    device = DEVICE._replace(fit=FIT.model_copy(update={"launch_time": 999}))
    passes = layer_passes(setting(device=device, recompute="full"), layer())
    assert (passes.forward, passes.backward, passes.forward_cover) == (1000, 3000, 1000)


@pytest.mark.parametrize(
    ("links", "tensor", "expected"),
    [
        ({}, 1, 0),
        ({}, 2, 1.5 + 2 * (0.25 + 192 / 20)),
        ({}, 4, 1.5 + 2 * 3 * (0.25 + 96 / (40 / 1.5))),
        ({"is_mesh": True}, 2, 1.5 + 2 * (0.25 + 192 / (20 / 3))),
        ({"is_mesh": True, "package": PAIR}, 2, 1.5 + 2 * (0.25 + 192 / (100 * 0.8 / 2))),
        ({"is_mesh": True, "package": PAIR}, 4, 1.5 + 2 * 3 * (0.25 + 96 / (40 / 1.5))),
        ({}, 8, 1.5 + 2 * 7 * (0.125 + 48 / 20)),
        ({"domain": 3}, 2, 1.5 + 2 * (0.125 + 192 / 10)),
        ({"domain": 3, "is_one_domain": True}, 2, ALL_REDUCE),
    ],
)
def test_tensor_parallel_collective_time_matches_the_hand_calculation(links, tensor, expected):
    assert groups.tensor_seconds(setting(LINKS._replace(**links), tensor=tensor), 8) == approx(
        expected
    )


def test_ring_attention_transfer_time_matches_the_hand_calculation():
    assert groups.context_seconds(setting(), layer()) == approx(2 * 24 * 4 / 20 + 0.75)
    # Eight GPUs leave the domain, whose NICs give each of its four GPUs 5 B/s.
    across = 3 * (2 * 12 * 4 / 5 + 0.125 + 0.75)
    assert groups.context_seconds(setting(context=4), layer()) == approx(across)


def test_context_parallelism_uses_all_to_all_if_attention_has_sinks():
    """A GPU has 12 elements of queries, keys, values and output per token, and sends half."""
    model = Transformer(**SMALL, key_value_heads=2, settings={"attention_sinks": True})
    all_to_all = 2 * 24 * 12 / 2 / 20 + 0.75
    passes = layer_passes(setting(), layer(model))
    assert passes.forward == approx(COMPUTE + 2 * ALL_REDUCE + all_to_all)
    assert passes.backward == approx(2 * COMPUTE + 2 * ALL_REDUCE + all_to_all)


@pytest.mark.parametrize(
    ("changes", "one_way"),
    [
        ({"expert": 1}, 0),
        ({}, 192 * 1.5 / 20 + 0.75),
        ({"dispatcher": "deepep"}, 192 * 0.875 / 20 + 0.75),
        ({"expert": 8}, 192 * 1.5 / 2 + 4 * 0.125 + 0.75),
        ({"expert": 8, "dispatcher": "hybridep"}, 192 * 0.875 / 2 + 0.125 + 0.75),
        ({"expert_tensor": 2}, 14.4 + 0.75 + (0.25 + 192 * 3 / 20) + 0.75),
        ({"expert": 4, "expert_tensor": 2}, 144 + 2 * 0.125 + 0.75 + 29.05 + 0.75),
    ],
)
def test_expert_all_to_all_time_matches_the_hand_calculation(changes, one_way):
    """A GPU has 192 bytes of tokens, and 20 x 0.4 / 4 = 2 B/s out of its domain."""
    found = groups.expert_seconds(setting(**changes), layer(MOE).experts, 8)
    assert found == approx(2 * one_way)


def test_pass_times_of_a_dense_layer_are_compute_plus_exposed_communication():
    backward_waits = 2 * ALL_REDUCE + 2 * 0.2 * RING
    assert layer_passes(setting(), layer()) == approx(
        (
            COMPUTE + WAITS,
            2 * COMPUTE + backward_waits,
            WAITS + backward_waits,
            COMPUTE,
            2 * COMPUTE,
        )
    )


def test_overlap_of_the_tensor_group_is_limited_by_the_products():
    passes = layer_passes(setting(overlap_tensor=True), layer())
    assert passes.forward == approx(COMPUTE + (42.4 - 0.6 * 35.04) + 0.2 * RING)
    assert passes.backward == approx(2 * COMPUTE + 0.4 * 42.4 + 0.4 * RING)
    without = {"sequence_parallel": False}
    assert priced(overlap_tensor=True, **without) == priced(**without)


def test_overlap_of_the_exchange_is_limited_by_the_layer():
    def saved(micro_batches=5, **changes):
        changes["micro_batches"] = micro_batches
        plain, hiding = (priced(MOE, overlap_experts=x, **changes) for x in (False, True))
        return plain.layers[0].forward - hiding.layers[0].forward

    assert saved() == approx(0.9 * 30.3)
    # Half of the passes of two micro-batches have a partner, against 0.8 in the fitted runs.
    assert saved(2) == approx(0.5 / 0.8 * 0.9 * 30.3)
    assert saved(1) == 0
    compute = 45.756 + 31.92 + 10.56 + 15.84 + (12.8 + 2.88) + 8.64 + 12.42 + 0.5
    assert saved(expert=8) == approx(0.9 * 1.5 * compute)
    assert saved(pipeline=2) == 0


@pytest.mark.parametrize(
    ("model", "changes", "seconds", "kept"),
    [
        (DENSE, {"recompute": "full"}, COMPUTE + WAITS, 192),
        (DENSE, {"recompute": "selective"}, 25.2 + 0.2 * RING, 2208),
        # A dense layer's norms are fused with their matrices, and are discarded only with these.
        (DENSE, {"recompute_modules": ("layernorm",)}, 5.28, 2208),
        (MOE, {"recompute_modules": ("layernorm",)}, 5.28, SMALL_TENSORS * (MOE_KEPT - 384)),
        (DENSE, {"recompute_modules": ("mlp",)}, 24 * 288 / 500 + ALL_REDUCE, 2208 - 864 - 192),
        (DENSE, {"recompute_modules": ("moe", "mla_up_proj")}, 0, 2208),
        (
            DENSE,
            {"recompute": "selective", "framework": "torchtitan"},
            0.3 * (COMPUTE - 25.2 + 2 * ALL_REDUCE),
            1104,
        ),
        (
            MOE,
            {"recompute_modules": ("mla_up_proj",)},
            24 * 172 / 500,
            SMALL_TENSORS * (MOE_KEPT - 864),
        ),
        (MOE, {"recompute_modules": ("moe_act",)}, 8.64, SMALL_TENSORS * (MOE_KEPT - 288)),
        (
            MOE,
            {"recompute_modules": ("moe", "moe_act")},
            24 * 144 / 500 + 24.32 + 8.64 + 29.7 + ALL_REDUCE + 30.3,
            SMALL_TENSORS * (MOE_KEPT - 432 - 576 - 576 - 288 - 384),
        ),
    ],
)
def test_recomputation_trades_saved_activations_for_backward_time(model, changes, seconds, kept):
    plain = priced(model)
    again = priced(model, **changes)
    assert again.layers[0].backward - plain.layers[0].backward == approx(seconds)
    assert again.layers[0].kept == approx(kept)
    buffer = 0 if "framework" in changes else plain.workspace
    assert again.workspace == approx(buffer + plain.layers[0].kept - kept)


@pytest.mark.parametrize(("precision", "q"), [("bf16", 2), ("fp8", 1)])
def test_saved_activations_of_an_moe_layer_match_the_hand_count_term_by_term(precision, q):
    found = whole_layer(setting(precision=precision, expert_tensor=2), layer(MOE))
    per_token = {
        **{"norm_inputs": 4 * 8, "norm_outputs": 2 * q * 8, "dropout_masks": 0, "scores": 0},
        "queries_keys_values": 2 * (4 * 3 + 4 * 6),
        "core_output": 2 * 4 * 3,
        "latents": (2 + q) * (6 + 5),
        "mixer": 0,
        "feed_forward": (4 + q) * 6,
        "expert_inputs": 3 * q * 8 * 2,
        "expert_inner": 3 * 4 * 4,
        "expert_activated": 3 * q * 4,
        "further": 9 * 8,
        "routing": 4 * 8,
    }
    expected = {name: SMALL_TENSORS * 12 * size for name, size in per_token.items()}
    assert found._asdict() == approx(expected)


def test_activations_without_flash_attention_match_the_published_formula():
    """Korthikanti et al. 2022, table 2: s b h (10 + 24 / t + 5 a s / (h t))."""
    gpt = Transformer(layers=1, hidden=8, heads=4, vocabulary=20)
    older = {"flash_attention": False, "sequence_parallel": False, "context": 1}
    assert priced(gpt, **older).layers[0].kept == 48 * 8 * (10 + 12 + 20)
    assert priced(gpt, **older, recompute="selective").layers[0].kept == 48 * 8 * (10 + 12)


def test_only_megatron_keeps_inputs_in_eight_bits():
    assert priced(precision="fp8", framework="torchtitan").layers[0].kept == 2208
