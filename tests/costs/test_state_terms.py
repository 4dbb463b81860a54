"""The state, its transfers and the ends of a model against values worked out by hand.

`tests/support/hand_priced.py` describes the models, the layout and the GPU.
"""

import pytest
from flat_layouts import layout_of
from hand_priced import (
    ALL_REDUCE,
    COMPUTE,
    DENSE,
    FIT,
    LINKS,
    MOE,
    MOE_KEPT,
    RING,
    SMALL,
    SMALL_TENSORS,
    WAITS,
    priced,
    setting,
)
from pytest import approx  # noqa: PT013

from planner.models.costs.parts import Ring
from planner.models.costs.pricing import reserved_bytes
from planner.models.costs.state.sharding import bytes_per_parameter
from planner.models.costs.state.unit import state_of
from planner.models.descriptions.transformer import Transformer

ROUTED_COPIES = 4 * 2 * 12 * 3 * 8
"""The routed tokens as they are sent and received, and their results in two orders."""


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"sharding": "none"}, 18),
        ({"sharding": "optimizer"}, 6 + 12 / 8),
        ({"sharding": "optimizer", "gradient_bytes": 2}, 4 + 16 / 8),
        ({"sharding": "optimizer", "gradient_bytes": 2, "optimizer_bytes": 8}, 4 + 8 / 8),
        ({"sharding": "optimizer", "gradient_bytes": 2, "framework": "other"}, 4 + 12 / 8),
        ({"sharding": "gradients"}, 18 / 8 + 2),
        ({"sharding": "gradients", "pipeline": 2}, 18 / 8 + 2 + 4),
        ({"sharding": "parameters"}, 18 / 8),
        ({"sharding": "parameters", "pipeline": 2}, 18 / 8),
        ({"sharding": "parameters", "pipeline": 2, "framework": "torchtitan"}, 18 / 8 + 2 + 4),
    ],
)
def test_state_bytes_per_parameter_match_the_hand_count_for_each_layout(changes, expected):
    assert sum(bytes_per_parameter(layout_of(**changes), 8)) == expected


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"sharding": "none"}, (0, 0, 0, 2 * (2 + 8))),
        ({"sharding": "optimizer"}, (0, 0, 2 + 4, 2 + 8)),
        ({"sharding": "optimizer", "data": 80}, (0, 0, 0.5 + 4, 0.5 + 8)),
        ({"sharding": "optimizer", "data": 128, "framework": "other"}, (0, 0, 1 + 4, 1 + 8)),
        ({"sharding": "gradients"}, (0, 8.5, 4.5, 0)),
        ({"sharding": "gradients", "pipeline": 2}, (0, 0, 4.5, 8.5)),
        ({"sharding": "parameters", "parameter_bytes": 4}, (4.5, 13, 0, 0)),
    ],
)
def test_data_parallel_transfer_times_match_the_hand_calculation(changes, expected):
    """The ring takes 0.02 s per byte and 0.5 s per collective; 400 bytes are four buckets."""
    assert state_of(setting(overlap_gradients=True, **changes), 100).transfers == approx(expected)


def test_hybrid_sharding_splits_dense_and_expert_state_over_their_own_groups():
    links = LINKS._replace(copies=Ring(1, 0.05), expert_copies=Ring(2, 0.07, uses_nics=True))
    state = state_of(setting(links, sharding="parameters", shard_group=4, expert=4), 100, 10)
    assert state.size == 100 * 18 / 4 + 10 * 18 / 2
    assert state.update == approx(19 * (25 + 5) / 100)
    dense = 4.5 + 8.5 + 2 * (1 + 0.05 * 100)
    routed = 0.85 + 1.45 + 2 * (2 + 0.14 * 20)
    assert state.transfers == approx((4.5 + 0.85, dense + routed, 0, 0))


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, 38.4),
        ({"overlap_gradients": True}, 0.15 * 48),
        ({"sharding": "optimizer"}, 9.6 + 19.2),
        ({"sharding": "optimizer", "overlap_gradients": True}, 0.35 * 38.4),
        ({"sharding": "gradients"}, 0.3 * 10.1),
    ],
)
def test_exposed_gradient_sync_time_of_a_layer_matches_the_hand_calculation(changes, expected):
    assert priced(**changes).layers[0].sync == approx(expected)


@pytest.mark.parametrize(("interleave", "passes"), [(1, 1), (3, 2)])
def test_synchronisation_hides_behind_the_passes_of_a_chunk(interleave, passes):
    changes = {"sharding": "optimizer", "overlap_gradients": True, "pipeline": 4}
    costs = priced(links=LINKS._replace(shard=Ring(0, 1)), interleave=interleave, **changes)
    assert costs.layers[0].sync == approx(1440 - 0.65 * passes * 3 * COMPUTE)


def test_fsdp_communication_beyond_the_overlap_with_a_pass_adds_to_its_time():
    slow = LINKS._replace(shard=Ring(0, 1))
    plain = priced(recompute="full").layers[0]
    sharded = priced(links=slow, sharding="parameters", recompute="full").layers[0]
    forward = 480 - 0.7 * COMPUTE
    backward = 1440 - 0.7 * 3 * COMPUTE
    assert sharded.forward - plain.forward == approx(forward)
    assert sharded.backward - plain.backward == approx(backward)
    assert plain.communication == approx(3 * WAITS + 0.2 * RING)
    assert sharded.communication - plain.communication == approx(forward + backward)


def test_embedding_and_output_layer_costs_match_the_hand_calculation():
    """A GPU has 80 parameters of each table, and 240 logits."""
    costs = priced(overlap_gradients=True)
    loss = 2 * 240 * 8 / 500 + (17 * 240 + 5 * 80) / 100
    state = (19 * 80 / 100, 18 * 80, 0)
    shares = (4 * 80, 12 * 80)
    assert costs.embedding == approx((ALL_REDUCE, 0, ALL_REDUCE, 16, *state, 0, *shares, 0))
    assert costs.output == approx(
        (
            loss + 0.375,
            2 * loss + ALL_REDUCE,
            ALL_REDUCE,
            0.15 * 16,
            *state,
            9 * 240 + 2 * 80,
            *shares,
            9 * 240,
        )
    )
    assert priced(framework="other").output.buffers == 9 * 240


def test_a_tied_matrix_counts_twice_only_in_a_pipeline():
    tied = Transformer(**SMALL, tied=True)
    assert [priced(tied, pipeline=stages).output.state for stages in (1, 2)] == [0, 18 * 80]


def test_multi_token_prediction_adds_a_layer_a_projection_and_a_second_loss_to_the_output():
    plain = priced(MOE, pipeline=2)
    output = priced(MOE.model_copy(update={"prediction_layers": 1}), pipeline=2).output
    last = plain.layers[0]
    joining = 2 * 24 * 64 / 500
    assert output.forward == approx(2 * plain.output.forward + joining + ALL_REDUCE + last.forward)
    assert output.backward == approx(2 * plain.output.backward + 2 * joining + last.backward)
    assert output.state == 18 * (80 + 80 + 64 + 366 + 384)
    assert output.kept == approx(SMALL_TENSORS * MOE_KEPT)
    # The logits take the place of the routed tokens' copies, which the workspace has.
    assert output.buffers == 2 * 9 * 240 + 160 - ROUTED_COPIES


def test_workspace_latency_and_handoff_of_a_stage_match_the_hand_calculation():
    costs = priced(MOE, pipeline=2)
    assert (costs.workspace, costs.sync_latency, costs.handoff) == (
        2 * 366 + ROUTED_COPIES,
        1.5,
        0.6,
    )
    assert (costs.sent, priced().sync_latency, priced().handoff) == (384, 1, 0)
    sharded = priced(MOE, sharding="parameters")
    # Two layers of 750 parameters are gathered, and the gradients of four wait for their reduction.
    assert sharded.workspace == (2 * 2 + 4 * 4) * 750 + ROUTED_COPIES
    assert sharded.sync_latency == 0
    assert priced(MOE, sharding="gradients").workspace == 4 * (40e6 + 2 * 750) + ROUTED_COPIES
    assert reserved_bytes(100, FIT) == 150


@pytest.mark.parametrize(
    ("changes", "sharding", "data", "parameters"),
    [
        # A GPU has 240 parameters of a layer, and 80 of a table or 800 of a large one.
        ({}, "parameters", 4, 2 * 240 + 240 + 240),
        ({"vocabulary": 200}, "parameters", 4, 2 * 240 + 240 + 800),
        ({"tied": True}, "parameters", 4, 2 * 240 + 240 + 240 + 80),
        ({}, "gradients", 4, 40e6 + 240 + 240),
        # With two context ranks there are 64 replicas, or 2,000.
        ({}, "gradients", 32, 64e6 + 240 + 240),
        ({}, "gradients", 1000, 1e9 + 240 + 240),
    ],
)
def test_queued_gradient_buckets_of_fsdp_add_to_the_workspace(changes, sharding, data, parameters):
    model = DENSE.model_copy(update=changes)
    gathered = 2 * 2 * 240 if sharding == "parameters" else 0
    assert priced(model, sharding=sharding, data=data).workspace == gathered + 4 * parameters
