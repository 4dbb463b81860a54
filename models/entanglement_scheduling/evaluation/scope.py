"""Scopes: the classes of plans for which a bound can be valid.

Solvers search only the candidate protocols that were computed for each demand, so their bounds say
nothing about other plans. Each evaluation therefore names the class of its plan.
"""

from planner.models.entanglement_scheduling.evaluation.read_plan import ParsedPlan
from planner.models.entanglement_scheduling.view import View

OFFERED = "offered protocols"
"""Every admitted demand runs one of its candidate protocols, without preemption."""
SHORTENED = "offered protocols and shortened periods"
"""The same, where periods were shortened to fit `limits.hyperperiod`: others may admit more."""
FEW_LANES = "offered protocols, periods and lanes"
"""The same, under `limits.lanes` or `limits.without_lanes`."""
UNINTERRUPTED = "uninterrupted tasks"
"""Rigid tasks without preemption."""
OTHER = "other protocols"
"""Some admitted demand runs a protocol that is not among its candidates."""
PAUSED = "protocols with pauses"
"""The plan is preemptive."""


def timing_scope(view: View) -> str | None:
    """Return the timing to which a bound on latency is limited, if the planner has chosen it.

    Results store this text, and verification compares it.
    """
    hardware = view.instance.hardware
    if not hardware.timing_in_scope:
        return None

    slots = f"slots of {1e6 * view.slot:g} us"
    if view.is_fitted:
        return f"{slots} and fitted generations"
    if hardware.link_success is None:
        return slots
    return f"{slots} and a link_success of {hardware.link_success}"


def _with_timing(view: View, scope: str) -> str:
    timing = timing_scope(view)
    return f"{scope}, {timing}" if timing else scope


def search_scope(view: View) -> str:
    """Return the class of plans that the exact methods, and most others, search."""
    if view.is_rigid:
        return UNINTERRUPTED
    limits = view.instance.limits
    if view.counts_pairs and (limits.lanes or limits.without_lanes):
        return _with_timing(view, FEW_LANES)
    return _with_timing(view, SHORTENED if view.has_shortened_periods else OFFERED)


def scope_of(view: View, parsed: ParsedPlan, *, paused: bool) -> str:
    """Return the class of a parsed plan."""
    if paused:
        return _with_timing(view, PAUSED)
    if view.is_rigid or parsed.rows is None:
        return search_scope(view)

    candidates: dict[int, set[object]] = {}
    for demand, protocol in zip(parsed.rows.demand.tolist(), parsed.protocols, strict=True):
        if demand not in candidates:
            candidates[demand] = {candidate.protocol for candidate in view.candidates_of(demand)}
        if protocol not in candidates[demand]:
            return _with_timing(view, OTHER)
    return search_scope(view)
