"""Finds the leaf, pair of leaves or cut that determines the time of a step.

A cut is a set of links that some flows of a step cannot avoid. A cut explains a time if this
traffic divided by its capacity nearly reaches that time. `find_cause` tries these cuts, simplest
first:

1. the outgoing or incoming links of one *end*, which is a leaf of a fabric or a node of a graph;
2. the paths between one pair of leaves;
3. on fat-trees and multi-plane fabrics, the links of a pod or a host;
4. the links with a positive *length*, which is their dual variable in the certificate's flow LP.
"""

import math
from dataclasses import replace

from planner.models.flow_splitting.costs.constraints.cuts import ruled_cuts, ruled_job_bounds
from planner.models.flow_splitting.evaluation.labels import Labels
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.traffic import Step
from planner.models.flow_splitting.proofs.bounds import arc_metric_bound
from planner.models.flow_splitting.proofs.certificate import (
    ArcMetricProof,
    BudgetProof,
    EnumerationProof,
    MetricProof,
    RuledCutProof,
    StepProof,
)
from planner.models.flow_splitting.reporting.bottleneck.cause import Cause, format_time
from planner.models.flow_splitting.reporting.bottleneck.cuts import dual_cut_cause, tier_cause
from planner.models.flow_splitting.reporting.bottleneck.ends import (
    DirectionLoads,
    pair_cause,
    single_end_cause,
    tied_ends_cause,
)
from planner.models.flow_splitting.view import View

TOLERANCE = 0.02
"""Relative amount by which a cut's bound may fall short of the time that it explains."""
METRIC_TOLERANCE = 1e-6
"""The tighter tolerance that applies if the certificate has link lengths or an enumeration."""


def find_cause(instance: FlowSplitting, step: Step, proof: StepProof) -> Cause | None:
    """Return the bottleneck behind a step's lower bound, or `None` if no cut explains it."""
    if isinstance(proof, BudgetProof):
        message = "A faster plan needs more subflows than `limits` allow."
        return Cause("limits", "parts", message, "the `limits` on subflows")

    if isinstance(proof, RuledCutProof):
        return (
            _ruled_job_cause(instance, step) if proof.by_phase else _ruled_cut_cause(instance, step)
        )

    # A cut explains the time if its bound reaches `threshold`. Link lengths and enumeration are
    # used only if they prove more than a single leaf or pair does, so a cut must then be exact.
    is_stronger = isinstance(proof, MetricProof | ArcMetricProof | EnumerationProof)
    threshold = proof.value * (1 - (METRIC_TOLERANCE if is_stronger else TOLERANCE))

    # `loads.time` has, for each end, a lower bound on the time to send or to receive its traffic.
    both_directions = [DirectionLoads(instance, step, direction) for direction in ("out", "in")]
    longest_time = max(float(loads.time.max(initial=0.0)) for loads in both_directions)
    if longest_time < threshold:
        return _wider_cut_cause(instance, step, proof, threshold)

    # The links of one end explain the time. List all ends that tie for the longest time.
    slowest = [(loads, end) for loads in both_directions for end in loads.ends_taking(longest_time)]
    if len({end for _, end in slowest}) == 1:
        loads, end = slowest[0]
        return single_end_cause(instance, loads, end)

    # Several ends tie, as the sender and the receiver of one dominant pair do.
    tied_ends = [(loads.direction, end) for loads, end in slowest]
    return pair_cause(instance, step, threshold) or tied_ends_cause(instance, tied_ends)


def _ruled_job_cause(instance: FlowSplitting, step: Step) -> Cause:
    """Describe the job whose phases need longest on the links that `constraints` leave to it."""
    bounds = ruled_job_bounds(instance.view, step)
    job = max(bounds, key=bounds.__getitem__)
    name = instance.workload.jobs[job].name
    time = format_time(instance.view, bounds[job])
    message = f"Its phases run one after another, and need {time} on the links that are left to it."
    return Cause("constraints", name, message, f"the links that `constraints` leave to `{name}`")


def _ruled_cut_cause(instance: FlowSplitting, step: Step) -> Cause:
    """Describe the links of a leaf or pod that `constraints` leave to its traffic."""
    cuts = (cut for cut in ruled_cuts(instance.view, step) if math.isfinite(cut.time))
    cut = max(cuts, key=lambda cut: cut.time)
    where = cut.place(Labels(instance).ends)
    has_one_cause = len(cut.rules) == 1 and instance.view.caps is None
    field = cut.rules[0] if has_one_cause else "constraints"
    message = f"What `{field}` leaves of them needs {format_time(instance.view, cut.time)}."
    return Cause(field, where, message, f"{where}, because of `{field}`")


def _wider_cut_cause(
    instance: FlowSplitting, step: Step, proof: StepProof, threshold: float
) -> Cause | None:
    """Describe the bottleneck where no single leaf or node needs the time `threshold`."""
    cause = (
        pair_cause(instance, step, threshold)
        or tier_cause(instance, step, proof, threshold)
        or dual_cut_cause(instance, proof)
    )
    if cause is not None and _needs_pins(instance.view, step, proof):
        message = f"{cause.message} Pinned flows cannot avoid the links."
        return Cause("pin", cause.where, message, f"{cause.summary}, because of `pin`")
    return cause


def _needs_pins(view: View, step: Step, proof: StepProof) -> bool:
    """Return whether the lengths of a proof would prove less if the user had fixed no paths."""
    if view.pins is None or not isinstance(proof, ArcMetricProof):
        return False

    # Recompute the bound of the same lengths without pins.
    unpinned = replace(step, traffic=replace(step.flows, pins=None))
    return arc_metric_bound(view, unpinned, proof.length) < proof.value * (1 - METRIC_TOLERANCE)
