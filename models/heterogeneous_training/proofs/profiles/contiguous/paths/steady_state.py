"""The steady-state chain: dependent passes of 1F1B whose length bounds the iteration time.

Take a stage that needs the time a for each of m `batches`, and holds w < m of them `in_flight`.
From its first pass to its last, the chain has three sections:

1. The first micro-batch makes a *full trip* R, to the end of the pipeline and back. Only then
   can the stage start micro-batch w + 1.
2. The chain advances by m - w - 1 micro-batches to the last one. A *short trip* C follows a
   micro-batch to a later stage that holds w' in flight, and returns with that stage's next
   backward pass. It advances q = w - w' + 1 `batches_per_trip`. After N such trips, the
   leftover L < q micro-batches take the time a each.
3. The last micro-batch makes a full trip R.

The length of the chain is 2 R + N C + L a. For example, with m = 10, w = 4 and short trips to
the next stage, q is 2. The 5 micro-batches of section 2 then give N = 2 and L = 1.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.proofs.profiles.contiguous.tables import Candidates

FULL_TRIPS = 2
"""The full trips of a steady-state chain."""


def count_short_trips(
    batches: int, in_flight: IntArray, batches_per_trip: IntArray
) -> tuple[IntArray, IntArray]:
    """Return the short trips N and the leftover micro-batches L of a steady-state chain."""
    short_trips, leftover_batches = np.divmod(batches - in_flight - 1, batches_per_trip)
    return short_trips, leftover_batches


def longest_head_chain(stages: Candidates, trip: FloatArray, batches: int) -> FloatArray:
    """Return the longest steady-state chain of the *head*, the first of `stages`, in each plan.

    `stages` are the last stages of many plans, and `trip` is the time from the head to each of them
    and back. The arrays are `[stage at which a trip turns, plan]`.
    """
    backward = stages.work - stages.forward
    in_flight = np.arange(len(trip), 0, -1)[:, None] + stages.extra_warmup
    head_in_flight = in_flight[0]

    # Section 1. A stage's first backward pass also waits for the forward passes of the other
    # micro-batches in flight there. These arrive at the pace of the slowest stage so far.
    others = np.minimum(in_flight, batches) - 1
    first_trip = (trip + others * np.maximum.accumulate(stages.forward)).max(axis=0)

    # Section 2, with the short trips that make it longest.
    batches_per_trip = head_in_flight - in_flight + 1
    short_trips, leftover = count_short_trips(batches, head_in_flight, batches_per_trip)
    steady_state = (short_trips * trip + leftover * stages.work[0]).max(axis=0)

    # Section 3 mirrors section 1, with the backward passes after a stage's last forward pass.
    last_trip = (trip + others * np.maximum.accumulate(backward)).max(axis=0)
    with_steady_state = first_trip + last_trip + steady_state

    # If all micro-batches are in flight at once, a chain makes only one of the two trips.
    with_one_trip = np.maximum(
        first_trip + others[0] * backward[0], last_trip + others[0] * stages.forward[0]
    )
    return np.asarray(np.where(batches > head_in_flight, with_steady_state, with_one_trip))
