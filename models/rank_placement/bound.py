"""Lower bounds on the communication time of any rank order, under any routing.

Each phase takes at least its *NIC time*, that of its busiest port, and the sum of these times is
the first bound.

The second bound comes from a *cut*, which divides the switches into *parts*: single leaves, or
pods. Take a part with m positions and the uplink rate R, and a set S of phases. Let L(S, m) be the
fewest bytes of S that leave any m positions, and N(S) the NIC time of the phases outside S. Then

    step time >= L(S, m) / R + N(S).

The bound is the maximum over parts and sets, minimised over all ways to choose each part's m.
"""

import itertools

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.rank_placement.cables import Cables, Cut
from planner.models.rank_placement.group_bound import least_leaving
from planner.models.topologies.training_traffic import TrainingTraffic

_FIELDS = {
    "data": "data_size",
    "forward": "pipeline_size",
    "backward": "pipeline_size",
    "experts": "expert_size",
}
"""By the name of a phase, the field of `TrainingTraffic` that gives its size in bytes.

Further phases are listed in the fields `other` (as patterns) and `flows` (flow by flow).
"""


def nic_bounds(cables: Cables) -> FloatArray:
    """Return the minimum NIC time [phases], where the busiest positions get the fastest nodes."""
    job = cables.allocation
    # `job.pool` [candidate] groups the candidates, and position i must take one of `job.pool[i]`.
    position_pool = job.pool[: job.nodes]
    bounds = np.zeros(len(job.phases))
    for pool in np.unique(position_pool):
        # Pair the bytes of each position's busiest port with the nodes' rates, both ascending.
        sizes = np.sort(cables.port_bytes[:, position_pool == pool], axis=1)  # [phase, position]
        fastest_rates = np.sort(cables.node_rate[job.pool == pool])[-sizes.shape[1] :]
        bounds = np.maximum(bounds, (sizes / fastest_rates).max(axis=1))
    return bounds


def time_bound(cables: Cables, traffic: TrainingTraffic) -> float:
    """Return a lower bound in seconds on the communication time of a step."""
    job = cables.allocation
    nic_times = nic_bounds(cables)
    bound = float(nic_times.sum())

    # Flows that the user lists one by one have no pattern, and count with their NIC time only.
    field_of = _FIELDS | dict.fromkeys(traffic.flows, "flows")
    phase_fields = [field_of.get(phase.name, "other") for phase in job.phases]
    if all(field == "flows" for field in phase_fields):
        return bound

    for cut in cables.cuts:
        class_parts, multiples = _rail_classes(cables, cut)
        largest_part = min(max(int(np.bincount(parts).max()) for parts in class_parts), job.nodes)
        leaving, other_time = _by_phase_set(
            traffic,
            nodes=job.nodes,
            largest_part=largest_part,
            phase_fields=phase_fields,
            nic_times=nic_times,
        )

        # As many bytes must enter a part as must leave it, so the slower direction counts.
        rate = np.minimum(cut.out_rate, cut.in_rate)
        rate[rate == 0] = np.inf  # Such a part holds all candidates, so nothing leaves it.

        for parts, multiple in zip(class_parts, multiples, strict=True):
            used_parts, capacities = np.unique(parts, return_counts=True)
            time_per_byte = multiple / rate[used_parts]
            link_time = np.multiply.outer(time_per_byte, leaving)  # [part, set, m]
            step_time = (link_time + other_time[:, np.newaxis]).max(axis=1)  # [part, m]
            bound = max(bound, _best_division(step_time, capacities, job.nodes))
    return bound


def _rail_classes(cables: Cables, cut: Cut) -> tuple[IntArray, FloatArray]:
    """Return the parts [class, candidate], and the multiple [class] of a flow's size sent there.

    Port k of all nodes is *rail* k. Rails that share their uplinks form a *class*: if every node
    has its ports 0 and 1 in one part and its ports 2 and 3 in another, there are two classes.
    """
    part_of_port = cut.part[cables.switch].T  # [rail, candidate]
    class_parts, class_of_rail = np.unique(part_of_port, axis=0, return_inverse=True)
    multiples_by_phase = [
        np.bincount(class_of_rail.ravel(), weights=multiples) for multiples in cables.rail_multiples
    ]

    # The least multiple of any phase is valid for every set S.
    return class_parts, np.min(multiples_by_phase, axis=0)


def _by_phase_set(
    traffic: TrainingTraffic,
    nodes: int,
    largest_part: int,
    phase_fields: list[str],
    nic_times: FloatArray,
) -> tuple[FloatArray, FloatArray]:
    """Return the bytes L [set, m], for m up to `largest_part`, and the NIC times N [set].

    `phase_fields` names the field of `traffic` behind each phase. A set S is what remains when some
    of these fields, but not all, are cleared. The phases of `flows` are never in S.
    """
    fields = sorted(set(phase_fields) - {"flows"})
    leaving = []
    other_time = []
    for omitted_count in range(len(fields)):
        for omitted in itertools.combinations(fields, omitted_count):
            no_traffic = {field: () if field == "other" else 0.0 for field in omitted}
            # The flows from the last stage of an interleaved pipeline to its first would make
            # `least_leaving` slow. Leaving them out can only lower the bound.
            remaining = traffic.model_copy(update=no_traffic | {"interleaved": False})
            leaving.append(least_leaving(remaining, nodes, largest_part))
            other_time.append(nic_times[np.isin(phase_fields, [*omitted, "flows"])].sum())
    return np.array(leaving), np.array(other_time)


def _best_division(times: FloatArray, capacities: IntArray, nodes: int) -> float:
    """Minimise the maximum of times[part, m] over all m <= capacities[part] that sum to `nodes`."""
    if capacities.sum() == nodes:  # Every part is full.
        return float(times[np.arange(len(capacities)), capacities].max())

    # Dynamic program: `best[k]` is the lowest maximum with k nodes in the parts so far.
    best = np.append(0.0, np.full(nodes, np.inf))
    for part_times, capacity in zip(times, np.minimum(capacities, nodes), strict=True):
        previous = best.copy()
        for m in range(1, capacity + 1):
            other_parts, this_part = previous[:-m], part_times[m]
            slowest = np.maximum(other_parts, this_part)
            best_so_far = best[m:]
            np.minimum(best_so_far, slowest, out=best_so_far)
    return float(best[nodes])
