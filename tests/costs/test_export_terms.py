"""The terms in which TorchTitan and Megatron-FSDP run as exported, against values by hand.

`tests/support/hand_priced.py` describes the models, the layout and the GPU.
"""

import pytest
from flat_layouts import layout_of
from hand_priced import ALL_REDUCE, DENSE, LINKS, MOE, SMALL_TENSORS, layer, priced, setting
from pytest import approx  # noqa: PT013

from planner.models.costs.kernels.layer import layer_kernels
from planner.models.costs.parts import Ring
from planner.models.costs.passes import layer_passes
from planner.models.costs.schedule import scheduled
from planner.models.costs.state.sharding import bytes_per_parameter
from planner.models.costs.state.unit import state_of

TITAN = {"framework": "torchtitan", "as_exported": True}
GATHER, REDUCTION = 4.5, 8.5
"""Of 100 parameters under FSDP."""


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"sharding": "none"}, 16 + 2),
        ({"sharding": "none", "pipeline": 2}, 12 + 2 + 4),
        ({"sharding": "optimizer"}, 12 / 8 + 2 + 4),
        ({"sharding": "gradients"}, 16 / 8 + 2),
        ({"sharding": "parameters"}, 16 / 8),
        ({"sharding": "parameters", "gradient_bytes": 2}, 16 / 8),
        ({"sharding": "parameters", "optimizer_bytes": 8}, 12 / 8),
        ({"sharding": "parameters", "pipeline": 2}, 12 / 8 + 2 + 4),
    ],
)
def test_torchtitan_state_bytes_per_parameter_match_the_hand_count(changes, expected):
    assert sum(bytes_per_parameter(layout_of(**TITAN, **changes), 8)) == expected


@pytest.mark.parametrize(
    ("unit", "changes", "expected"),
    [
        ("layer", {"sharding": "none"}, (0, 0, 0, 2 * REDUCTION)),
        ("layer", {"sharding": "optimizer"}, (0, 0, GATHER, REDUCTION)),
        ("output", {"sharding": "optimizer"}, (0, 0, GATHER, REDUCTION)),
        ("output", {"sharding": "optimizer", "micro_batches": 2}, (0, 0, GATHER, 13)),
        ("layer", {"sharding": "gradients"}, (GATHER, REDUCTION, 0, 0)),
        ("layer", {"sharding": "gradients", "pipeline": 2}, (0, 0, GATHER, REDUCTION)),
        ("output", {"sharding": "parameters"}, (GATHER, GATHER + REDUCTION, 0, 0)),
        ("layer", {"sharding": "parameters", "pipeline": 2}, (0, GATHER, GATHER, REDUCTION)),
        ("embedding", {"sharding": "parameters"}, (GATHER, REDUCTION, 0, 0)),
        ("embedding", {"sharding": "parameters", "pipeline": 2}, (GATHER, 0, 0, REDUCTION)),
        ("embedding", {"sharding": "gradients", "pipeline": 2}, (0, 0, GATHER, REDUCTION)),
    ],
)
def test_torchtitan_transfer_times_match_the_hand_calculation(unit, changes, expected):
    assert state_of(setting(**TITAN, **changes), 100, unit=unit).transfers == approx(expected)


@pytest.mark.parametrize(
    ("unit", "changes", "gathers", "reductions"),
    [
        ("tied", {"sharding": "none"}, 0, 2),
        ("tied", {"sharding": "none", "micro_batches": 1}, 0, 4),
        ("output", {"sharding": "optimizer"}, 3, 1),
        ("output", {"sharding": "optimizer", "micro_batches": 1}, 2, 1),
        ("tied", {"sharding": "optimizer"}, 2, 1),
        ("output", {"sharding": "gradients"}, 8, 4),
        ("tied", {"sharding": "gradients"}, 8, 8),
        ("tied", {"sharding": "gradients", "micro_batches": 1}, 2, 2),
        ("output", {"sharding": "parameters"}, 12, 4),
        ("output", {"sharding": "parameters", "shard_group": 4}, 12, 5),
        ("output", {"sharding": "parameters", "shard_group": 4, "micro_batches": 1}, 3, 1),
        ("tied", {"sharding": "parameters", "shard_group": 4}, 12, 5),
        ("output", {"sharding": "gradients", "pipeline": 2}, 1, 1),
        ("output", {"sharding": "parameters", "pipeline": 2}, 5, 1),
    ],
)
def test_a_chunked_loss_has_the_collectives_of_torchtitan(unit, changes, gathers, reductions):
    """In a step of four micro-batches. An all-reduce counts as two reduce-scatters."""
    layout = layout_of(**TITAN | {"data": 8, "loss_chunks": 2, "micro_batches": 4} | changes)
    assert scheduled(layout, unit, 1, 0).per_iteration(layout.micro_batches) == gathers
    assert scheduled(layout, unit, 0, 1).per_iteration(layout.micro_batches) == reductions


@pytest.mark.parametrize("framework", ["megatron", "torchtitan"])
def test_hybrid_sharding_reduces_among_copies_once(framework):
    links = LINKS._replace(copies=Ring(1, 0.05))
    changes = {"framework": framework, "sharding": "parameters", "shard_group": 4}
    transfers = state_of(setting(links, as_exported=True, **changes), 100).transfers
    assert transfers == approx((GATHER, GATHER + REDUCTION, 0, 2 * (1 + 0.05 * 100)))


def test_outer_sharding_scatters_among_copies_and_gathers_from_them():
    """A shard has 25 parameters: 50 bytes of weights, and 100 of gradients."""
    links = LINKS._replace(copies=Ring(1, 0.05))
    changes = {"sharding": "parameters", "shard_group": 4, "outer_sharding": True}
    state = state_of(setting(links, as_exported=True, **changes), 100)
    assert state.transfers == approx((GATHER, GATHER + REDUCTION, 3.5, 6 + 3.5))
    assert state.update == approx(100 / 8 * 19 / 100)


def test_megatron_fsdp_keeps_the_ends_gathered():
    state = state_of(setting(sharding="parameters", as_exported=True), 100, unit="embedding")
    assert state.size == 100 * (18 / 8 + 2)
    assert state.transfers == approx((0, REDUCTION, GATHER, 0))


def test_time_and_buffers_of_a_chunked_loss_match_the_hand_calculation():
    """The 24 tokens make 8 chunks. A gather of the table takes 3.7 s, and its reduction 6.9 s."""
    output = priced(**TITAN, sharding="gradients", recompute="full").output
    loss = 2 * 240 * 8 / 500 + (17 * 240 + 8 * 5 * 80) / 100
    assert output.forward == approx(loss + 0.375 + 3.7)
    assert output.backward == approx(2 * loss + ALL_REDUCE + 3.7 + 6.9)
    assert output.buffers == 4 * 240 / 8 + 4 * 80
    assert priced(**TITAN, sharding="optimizer", loss_chunks=9).output.buffers == 4 * 240 / 3


def test_a_torchtitan_pipeline_reduces_after_its_last_pass():
    """A layer's gather takes 10.1 s, and its reduction 19.7 s."""
    changes = TITAN | {"sharding": "gradients", "pipeline": 2}
    assert priced(**changes).layers[0].sync == approx(0.3 * 10.1 + 19.7)
    assert priced(**changes, interleave=2).layers[0].sync == approx(0.3 * (10.1 + 19.7))


def test_torchtitan_saved_activations_match_the_hand_count():
    """In elements per token of a GPU, as the CPU tensors of TorchTitan 0.5 showed them."""
    residuals, gathered, attention, gate_and_up = 2 * 8, 2 * 2 * 8, 16 + 8, 2 * 12
    saved = residuals + gathered + attention + gate_and_up
    assert priced(**TITAN, context=1).layers[0].kept == 2 * 24 * (saved + 12)
    assert priced(**TITAN, context=1, recompute="selective").layers[0].kept == 2 * 24 * saved

    # A context rank also saves the other's keys and values, and with `selective` its own twice.
    rope_table = 2 * 4 * 2 * 24
    plain = 2 * 12 * (saved + 12 + 8) + rope_table
    assert priced(**TITAN).layers[0].kept == approx(SMALL_TENSORS * plain)
    selective = priced(**TITAN, recompute="selective").layers[0]
    assert selective.kept == approx(SMALL_TENSORS * 2 * 12 * (saved + 16))
    alone = priced(**TITAN, recompute="selective", tensor=1).layers[0]
    assert alone.kept == approx(SMALL_TENSORS * 2 * 24 * (saved + 16 - gathered))

    # Three copies of a token come back from the experts; their inner widths are not kept. Nor are
    # the rotated keys, the router's input, the unweighted results and the table of RoPE.
    plain, selective = (priced(MOE, **TITAN, recompute=x).layers[0] for x in ("none", "selective"))
    dropped = 3 * 3 * 4 + 6 + 2 * 12 + 8 + 3 * 8 + 8
    assert selective.kept - plain.kept == approx(SMALL_TENSORS * 2 * 12 * (3 * 8 - dropped))


def test_selective_recomputation_time_in_torchtitan_matches_the_hand_calculation():
    def redone(model):
        plain, selective = (
            layer_passes(setting(**TITAN, recompute=x), layer(model)) for x in ("none", "selective")
        )
        return selective.backward - plain.backward

    assert redone(DENSE) == approx(10.56 / 2 + 14.4)
    own = layer_kernels(setting(**TITAN), layer(MOE))
    assert redone(MOE) == approx(own.norms / 2 + own.inner + 2 / 3 * own.experts + own.expert_inner)
