"""The definitions of the metrics: their units, their labels and the fields that limit them.

Besides its meaning and unit, a `Measure` may have these settings:

- `is_main` shows the metric in the answer, and `is_complete` shows a list without shortening it.
- `names` returns the labels of a list's entries.
- `extends` names another metric; the answer leaves this one out if the two are equal.
- `caveat` returns a clause that a study, which compares many plans, puts beside the value.
- `limit_field` is the input field through which a study limits the metric. Its `in_force` reads the
  present limit, and its `value_for` converts a limit to the field's value.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

from planner.models.base.limit_field import LimitField
from planner.models.base.measures import Itemised, Measure
from planner.models.base.quantities import DURATION
from planner.models.base.readable import counted
from planner.models.entanglement_scheduling.compiled.demands import global_jitter_limit, names_of
from planner.models.entanglement_scheduling.input.workload import Demands
from planner.models.entanglement_scheduling.instance import EntanglementScheduling


def _nodes(instance: EntanglementScheduling) -> Sequence[str]:
    return instance.view.network.names


def _demands(instance: EntanglementScheduling) -> Sequence[str]:
    return [demand.name for demand in instance.view.demands]


def _demand_ends(instance: EntanglementScheduling) -> dict[str, str]:
    """Return the end nodes of each demand without a name of its own, as in `a-b`."""
    # Random demands change with the network and the hardware, so no ends hold for a whole study.
    if not isinstance(instance.workload, Demands):
        return {}

    # This avoids the instance's view, which may need a search for the periods.
    demands = instance.workload.demands
    ends = {
        name: f"{demand.source}-{demand.target}"
        for name, demand in zip(names_of(instance, demands), demands, strict=True)
        if not demand.name
    }
    counts = Counter(ends.values())
    return {name: text if counts[text] == 1 else f"{text} ({name})" for name, text in ends.items()}


def _has_listed_demands(instance: EntanglementScheduling) -> bool:
    """Return whether names identify the demands; another draw gives them to other nodes."""
    return instance.workload.kind != "random"


def _per_admitted_demand(quantity: str, if_rejected: float | None = None) -> Itemised:
    return Itemised(
        noun="demand",
        quantity=quantity,
        names=_demands,
        captions=_demand_ends,
        listed_by="demands",
        if_unlisted=if_rejected,
    )


def _budget_if_given(instance: EntanglementScheduling, qubits: float) -> float | None:
    """Return the `qubit_budget` that limits the metric `qubits_needed` to `qubits`.

    The result is `None` if the instance has no budget. Adding one would not restrict the plan: it
    turns each node's qubits into a minimum, and lets the plan add more.
    """
    return qubits if instance.topology.qubit_budget else None


def _rejected(metrics: Mapping[str, Any]) -> str:
    offered = metrics["offered"]
    rejected = offered - metrics["admitted"]
    return f"{rejected:,} of {counted(offered, 'demand')} rejected" if rejected else ""


METRICS = {
    "throughput": Measure(
        meaning="Requested pairs per second of the admitted demands; attempts in the schedule "
        "unless `limits.rates` is `delivered`.",
        sense="max",
        unit="ebit/s",
    ),
    "goodput": Measure(
        meaning="Expected pairs delivered per second, after failed attempts.",
        sense="max",
        unit="ebit/s",
        is_main=True,
    ),
    "grants": Measure(
        meaning="Predicted grants of random requests.", sense="max", unit="requests/h"
    ),
    "grants_without_refusals": Measure(
        meaning="Grants with unlimited memories.", sense="max", unit="requests/h", is_main=True
    ),
    "latency": Measure(meaning="Sum of the slots that each demand's protocol takes.", unit="slots"),
    "admitted": Measure(
        meaning="Number of admitted demands.", label="admitted demands", sense="max", is_main=True
    ),
    "offered": Measure(
        meaning="Number of demands in the workload.",
        label="demands offered",
        is_main=True,
        caveat=_rejected,
    ),
    "served": Measure(
        meaning="1 for each admitted demand of the workload, and 0 for each rejected one.",
        sense="max",
        names=_demands,
        itemised=Itemised(
            noun="demand",
            quantity="admission",
            names=_demands,
            captions=_demand_ends,
            if_zero="rejected",
            is_watched_on=_has_listed_demands,
        ),
    ),
    "offered_throughput": Measure(meaning="Requested rate of all demands.", unit="ebit/s"),
    "requested_throughput": Measure(
        meaning="Requested rate of the admitted demands.", sense="max", unit="ebit/s"
    ),
    "scheduled_rate": Measure(
        meaning="Attempts per second of each admitted demand.", sense="max", unit="ebit/s"
    ),
    "lanes": Measure(meaning="Parallel attempts in each repetition of a demand."),
    "confidence": Measure(
        meaning="Least probability that a demand's `window` brings its pairs.", sense="max"
    ),
    "fidelity": Measure(
        meaning="End-to-end fidelity without decoherence and gate noise; only of timetables.",
        sense="max",
        itemised=_per_admitted_demand("noiseless fidelity"),
    ),
    "fidelity_decohered": Measure(
        meaning="End-to-end fidelity at delivery, with decoherence and gate noise.",
        sense="max",
        itemised=_per_admitted_demand("fidelity"),
    ),
    "success": Measure(meaning="Probability that an attempt delivers a pair.", sense="max"),
    "delivered_rate": Measure(
        meaning="Expected pairs delivered per second.",
        sense="max",
        unit="ebit/s",
        itemised=_per_admitted_demand("delivered rate", if_rejected=0.0),
    ),
    "below_fidelity": Measure(meaning="Demands that miss their fidelity after memory decoherence."),
    "jitter_variance": Measure(
        meaning="Largest variance of the time between consecutive starts.", unit="s^2"
    ),
    "jitter": Measure(
        meaning="Largest deviation from the period between the ends of attempts, even failed ones.",
        unit=DURATION,
    ),
    "mean_jitter": Measure(meaning="That deviation, averaged over the demands.", unit=DURATION),
    "start_jitter": Measure(
        meaning="Largest deviation from the period between consecutive starts.",
        unit=DURATION,
        limit_field=LimitField("limits.jitter", unit=DURATION, in_force=global_jitter_limit),
    ),
    "response_time": Measure(
        meaning="Longest time from the start of a period to a delivery.",
        unit=DURATION,
        is_main=True,
    ),
    "allocation": Measure(
        meaning="Communication qubits of each node under a budget: its peak use, or its minimum.",
        names=_nodes,
        is_main=True,
        is_complete=True,
    ),
    "routers": Measure(meaning="The nodes, in the order of `allocation` and `full_allocation`."),
    "qubits_needed": Measure(
        meaning="The sum of `allocation`.",
        is_main=True,
        limit_field=LimitField("topology.qubit_budget", is_count=True, value_for=_budget_if_given),
    ),
    "full_allocation": Measure(
        meaning="`allocation`, plus the rest of the budget in proportion to each node's use.",
        extends="allocation",
        names=_nodes,
        is_main=True,
        is_complete=True,
    ),
    "memories": Measure(meaning="Communication qubits that reservations hold.", names=_nodes),
    "memories_held": Measure(meaning="The sum of `memories`.", is_main=True),
    "utilisation": Measure(meaning="Utilisation of each node's qubits.", names=_nodes),
    "busiest_pool": Measure(
        meaning="Node with the most utilised communication (C) or storage (S) qubits."
    ),
    "busiest_utilisation": Measure(meaning="Utilisation of these qubits."),
    "demands": Measure(meaning="The admitted demands."),
    "protocol_slots": Measure(meaning="Length of one repetition, in slots.", unit="slots"),
    "delivery_jitters": Measure(
        meaning="Largest deviation from the period between the ends of attempts, even failed ones.",
        unit=DURATION,
    ),
    "pair_gap_deviations": Measure(
        meaning="Standard deviation of the time between consecutive delivered pairs; only of "
        "timetables. Pairs of one repetition arrive together.",
        unit=DURATION,
    ),
    "jitter_variances": Measure(
        meaning="Variance of the time between consecutive starts.", unit="s^2"
    ),
    "waiting_times": Measure(
        meaning="Mean delay from the start of a period to the start of the protocol.", unit=DURATION
    ),
    "response_times": Measure(
        meaning="Longest time from the start of a period to a delivery.", unit=DURATION
    ),
}
