"""Rounds a gossip plan to a periodic schedule, and computes the averaging error of a schedule.

A schedule is a list of slots. Each slot lists the edges whose two workers exchange in it, by their
indices in the network. No worker takes part in two exchanges of one slot.
"""

import numpy as np

from planner.formats.gossip_rates.gossip.planned import PlannedRates
from planner.models.gossip_rates.laplacian.matrices import laplacian
from planner.models.gossip_rates.plan import MatchingPlan
from planner.solvers.gossip_rates.common.matchings.edge_colouring import colour_copies
from planner.solvers.gossip_rates.search.rounds.cycle import GOLDEN, MIN_LENGTH, periodic_schedule


def periodic(solution: PlannedRates, length: int | None) -> list[list[int]]:
    """Return the edges of each slot of one period.

    Rates are rounded so that the busiest worker has about `length` exchanges in a period, and each
    edge in use at least one. A plan of matchings gives them about `length` slots, by their shares.
    `None` stands for the default length.
    """
    if isinstance(solution.plan, MatchingPlan):
        return periodic_schedule(solution.plan, length)

    nodes, ends, rate = solution.view.nodes, solution.ends, solution.rate
    rate_of_worker = np.bincount(ends.ravel(), weights=np.repeat(rate, 2), minlength=nodes)
    rounded = np.rint(rate * (length or MIN_LENGTH) / float(rate_of_worker.max()))
    copies = np.maximum(1, rounded).astype(np.int64)  # Exchanges per period on each edge in use.
    matchings = colour_copies(nodes, ends, copies)

    # The colouring puts copies of an edge next to each other. Golden-ratio steps spread them.
    phase_in_period = (np.arange(len(matchings)) * GOLDEN) % 1  # 0, 0.62, 0.24, 0.85, ...
    order = np.argsort(phase_in_period, kind="stable")
    return [solution.used[matchings[index]].tolist() for index in order.tolist()]


def errors_after(
    solution: PlannedRates, slots: list[list[int]], weights: list[list[float]]
) -> list[float]:
    """Return the relative mean squared error after each slot; `weights` is parallel to `slots`.

    Slot t applies W_t = I - L_t, where L_t is the Laplacian of its weighted edges. The error is
    |D_t|_F^2 / (n - 1), with the deviation D_t = W_t ... W_1 - 11^T / n from exact averaging.
    """
    nodes = solution.view.nodes
    deviation = np.eye(nodes) - 1 / nodes
    squared_row_norms = np.square(deviation).sum(axis=1)

    errors = []
    for slot, slot_weights in zip(slots, weights, strict=True):
        # Only the rows of active workers change, so build L_t on these workers alone. This saves
        # most of the work around a hub, which has many slots with few active workers.
        active, local_ends = np.unique(solution.view.ends[slot], return_inverse=True)
        slot_laplacian = laplacian(len(active), local_ends.reshape(-1, 2), np.array(slot_weights))
        rows = deviation[active]
        rows -= slot_laplacian @ rows

        deviation[active] = rows
        squared_row_norms[active] = np.square(rows).sum(axis=1)
        errors.append(float(squared_row_norms.sum()) / (nodes - 1))
    return errors
