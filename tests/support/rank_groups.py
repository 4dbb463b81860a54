"""The groups of a training job, GPU by GPU; `tests/peers` compares them with the frameworks'."""

import numpy as np


def rank_groups(*, tensor=1, context=1, data=1, pipeline=1, expert=1, expert_tensor=1):
    """Return rank[group, member] for each kind of group."""
    ranks = np.arange(pipeline * data * context * tensor)

    def along(axis, *shape):
        moved = np.moveaxis(ranks.reshape(shape), axis, -1)
        return moved.reshape(-1, moved.shape[-1])

    return {
        "pipeline": along(0, pipeline, -1),
        "data": along(1, pipeline, data * context, tensor),
        "context": along(1, -1, context, tensor),
        "experts": along(1, -1, expert, expert_tensor),
        "expert_gradients": along(1, pipeline, -1, expert * expert_tensor),
    }
