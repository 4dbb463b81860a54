"""A lower bound on the highest reach of any of the N nodes, which holds for every placement.

It uses the model of `costs/group_routing`: a token chooses some of the layer's g groups, and then
draws experts independently from each of these. Count only its *first draw* from each chosen group,
which can only lower the reach. Let d be the expected number of a token's first draws, without those
that the rule `nearest` keeps on its own node.

1. Some node receives at least d / N first draws per remote token.
2. Each of the g groups is a *trial*, which hits if it is chosen and its first draw goes to that
   node. Choosing one group makes the others less likely (negative association), so all trials miss
   at most as often as independent ones would.
3. Independent trials all miss most often if they have the same chance to hit, d / (N g).

That node's reach is thus at least 1 - (1 - hit chance)^trials. With a single group, all of a
token's draws are independent and alike, so each of them counts as a trial.
"""

import math

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.expert_placement.costs.group_routing import Router, fitted_router
from planner.models.expert_placement.costs.remote_nodes import full_trace
from planner.models.expert_placement.input.routing import Routing
from planner.models.expert_placement.view import View


def min_peak_reach(view: View, routing: Routing, step_loads: FloatArray) -> FloatArray:
    """Return the bound [step] for a layer with the loads [step, E]."""
    if full_trace(view, routing) is not None:
        return np.zeros(len(step_loads))  # The reach then comes from the trace, not the model.

    router = fitted_router(view, step_loads)
    draw_counts = router.draws  # [step, group]
    group_count = draw_counts.shape[1]

    trials = draw_counts[:, 0] if group_count == 1 else group_count
    hit_chance = _min_remote_draws(view, router) / (view.nodes * group_count)
    return np.asarray(1 - (1 - hit_chance) ** trials)


def _min_remote_draws(view: View, router: Router) -> FloatArray:
    """Return a lower bound [step] on d."""
    # An expert is a first draw if its group is chosen, and it is then drawn from that group.
    by_group = router.group_chance[..., None] * router.expert_share  # [step, group, its experts]
    first_draw_chance = by_group.reshape(len(by_group), view.experts)

    can_keep_draws_local = view.fields.split == "nearest" and not view.confined_groups
    if not can_keep_draws_local:
        return np.asarray(first_draw_chance.sum(axis=1))

    # A replica on a further node saves 1 / (N - 1) of its expert's remote draws. So the spare slots
    # save most if they put the most drawn experts on every node, which saves all of their draws.
    spare_slots = view.slots_per_layer - view.experts
    experts_on_every_node = math.ceil(spare_slots / (view.nodes - 1))
    descending_chances = np.sort(first_draw_chance)[:, ::-1]
    return np.asarray(descending_chances[:, experts_on_every_node:].sum(axis=1))
