"""The linear rows on one layer's replicas, and Farkas' lemma as a proof that none meet them.

The columns are n[g, e], the replicas of an expert on a GPU, and then h[node, k], which is 1 if a
node holds the confined group k. With at most u replicas of an expert on a GPU, the rows are:

    slots       sum_e n[g, e] = c
    served      sum_g n[g, e] >= 1
    groups      sum_k h[node, k] = groups / nodes
                sum of n[g, e] over the GPUs of a node <= u (GPUs of a node) h[node, group of e]
    gpu_moves   sum of n[g, e] over the experts that g lacks now <= `limits.moves_per_gpu`
    rules       the rows of `constraints` in this layer

They have no loads, so their integer solutions are exactly the feasible layers.
"""

import math
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.evaluation import Reason
from planner.models.base.rounding import COMBINATORIAL
from planner.models.constraints.rule import Rule
from planner.models.expert_placement.view import View

if TYPE_CHECKING:
    from scipy.sparse import csr_array

REASONS = {
    "constraints-without-room": (
        "No placement of a layer meets `constraints`, even with fractions of replicas.",
        "every expert outside one of four nodes, with 32 redundant experts",
    ),
}

BUILT_IN = -1
"""The `owner` of a row that belongs to no rule."""


class LayerRows(NamedTuple):
    """lower <= matrix x <= upper, with 0 <= x <= most."""

    matrix: "csr_array"
    lower: FloatArray
    upper: FloatArray
    most: FloatArray
    owner: IntArray
    """The position of each row's rule."""


class _Block(NamedTuple):
    """Rows with common limits. Columns that the matrix lacks at its end are zero."""

    matrix: Any
    lower: float
    upper: float
    owner: int = BUILT_IN


def layer_rows(view: View, rules: Sequence[Rule], layer: int) -> LayerRows:
    """Return the rows of one layer."""
    from scipy import sparse

    most_copies = 1 if view.fields.limits.distinct_gpus else view.slots
    most = np.full(view.gpus * view.experts, float(most_copies))
    if view.pin_mask is not None:
        most[~view.pin_mask[layer].ravel()] = 0
    most = np.append(most, np.ones(view.nodes * view.confined_groups))

    blocks = [*_built_in_blocks(view, layer, most_copies), *_rule_blocks(view, rules, layer)]
    heights = [block.matrix.shape[0] for block in blocks]
    for block, height in zip(blocks, heights, strict=True):
        block.matrix.resize(height, len(most))

    return LayerRows(
        matrix=sparse.vstack([block.matrix for block in blocks], format="csr"),
        lower=np.repeat([float(block.lower) for block in blocks], heights),
        upper=np.repeat([float(block.upper) for block in blocks], heights),
        most=most,
        owner=np.repeat([block.owner for block in blocks], heights),
    )


def _built_in_blocks(view: View, layer: int, most_copies: int) -> Iterator[_Block]:
    from scipy import sparse

    column = np.arange(view.gpus * view.experts)
    gpu, expert = np.divmod(column, view.experts)

    def sums_by(row: IntArray, factor: Any = 1.0) -> Any:
        return sparse.csr_array((factor * np.ones(len(column)), (row, column)))

    yield _Block(sums_by(gpu), view.slots, view.slots)
    yield _Block(sums_by(expert), 1, math.inf)

    if groups := view.confined_groups:
        share = groups // view.nodes
        groups_of_node = sparse.kron(sparse.eye_array(view.nodes), np.ones((1, groups)))
        no_copies = sparse.csr_array((view.nodes, len(column)))
        yield _Block(sparse.hstack([no_copies, groups_of_node], format="csr"), share, share)

        copies_on_node = sums_by(view.node_of_gpu[gpu] * view.experts + expert)
        capacity = np.full((view.experts // groups, 1), most_copies * view.gpus // view.nodes)
        node_capacity = sparse.kron(sparse.eye_array(view.nodes * groups), capacity)
        yield _Block(sparse.hstack([copies_on_node, -node_capacity], format="csr"), -math.inf, 0)

    gpu_limit = view.fields.limits.moves_per_gpu
    if gpu_limit is not None:  # Replicas are then on distinct GPUs, so each is one move.
        yield _Block(sums_by(gpu, ~view.held_now[layer].ravel()), -math.inf, gpu_limit)


def _rule_blocks(view: View, rules: Sequence[Rule], layer: int) -> Iterator[_Block]:
    width = view.gpus * view.experts
    for owner, rule in enumerate(rules):
        matrix = rule.matrix[:, layer * width : (layer + 1) * width]
        # A row without any entries, as on a failed GPU, belongs to every layer.
        is_kept = (np.diff(matrix.indptr) > 0) | (np.diff(rule.matrix.indptr) == 0)
        yield _Block(matrix[is_kept], rule.lower, rule.upper, owner)


def rule_conflict(
    rules: Sequence[Rule], layer: int, rows: LayerRows, multipliers: FloatArray
) -> Reason | None:
    """Return what `multipliers` of a layer's rows prove, or `None` if that is nothing.

    A positive multiplier takes its row's lower limit, and a negative one its upper limit. Every
    solution then has y A x >= y limits, which the bounds on x may put out of reach.
    """
    used = np.flatnonzero(multipliers)
    y = multipliers[used]
    limits = np.where(y > 0, rows.lower[used], rows.upper[used])
    is_of_rule = rows.owner[used] != BUILT_IN
    if not np.isfinite(limits).all() or not is_of_rule.any():
        return None

    matrix = rows.matrix[used]
    shortfall = y @ limits - np.maximum(y @ matrix, 0) @ rows.most
    size = abs(y) @ (abs(limits) + abs(matrix) @ rows.most)
    if not shortfall > COMBINATORIAL * size:
        return None

    # A placement meets the other rows, so its violations of the rules make up the shortfall.
    missing = shortfall / abs(y[is_of_rule]).max()
    named = [rules[owner] for owner in np.unique(rows.owner[used][is_of_rule]).tolist()]
    names = " and ".join(f"`{rule.name}`" for rule in named)
    return Reason(
        code="constraints-without-room",
        constraint=named[0].path if len(named) == 1 else "constraints",
        where=f"MoE layer {layer}",
        message=f"every placement misses the limits of {names} by at least {missing:.4g} in total",
    )
