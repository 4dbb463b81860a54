"""The defaults of schema version 2: delivered pairs, lossy fibre, and timing from the hardware.

Each `Default` has the `path` of a field, and a function of the instance that gives its `value`. The
defaults are applied in order, so each sees the values of those before.

An input file that states version 1 does not get these defaults, so that it keeps its meaning. It
gets a warning instead, if the function `matters` is true for its instance, `old`.

Demands for entangled pairs either share qubits by a *timetable* of time slots, or each holds its
own qubits as *reservations*. A workload's `kind` is listed `demands`, `random` demands, rigid
`tasks`, or `requests` for memories that arrive at random.
"""

import math
from statistics import median_high

from planner.models.base.defaults import Default
from planner.models.entanglement_scheduling.input.fields import Fields
from planner.models.entanglement_scheduling.input.hardware import depolarising_time
from planner.models.entanglement_scheduling.input.link_settings import TELECOM_LOSS, all_settings
from planner.models.entanglement_scheduling.input.slot import (
    FINE_RESOLUTION,
    MAX_DEMANDS,
    derived_slot,
)

SWAP_TIME = 1e-3
"""Seconds for gates, readout and signalling in a metropolitan network."""
LONGEST_WAIT = 0.25
"""Share of the coherence time after which a generation for random demands ends at the latest."""
MAX_ROUTED_LINKS = 200
"""Links up to which timetables get alternative routes."""
MAX_ROUTING_WORK = 200_000
"""Demands times links up to which reservations get alternative routes."""


def _never(_: Fields) -> bool:
    """Give no warning for this default, since another warning or the answer covers its effect."""
    return False


def _meshed_links(instance: Fields) -> int:
    """Return the number of links if there are more than a tree has, and otherwise zero."""
    links = instance.topology.graph().links
    linked_nodes = {node for link in links for node in (link.a, link.b)}
    # A tree has one link fewer than it has nodes.
    return len(links) if len(links) >= len(linked_nodes) else 0


def _has_alternative_routes(instance: Fields) -> bool:
    """Return whether the network is a mesh, and small enough to try several routes per demand."""
    workload = instance.workload
    has_few_demands = workload.kind == "demands" and len(workload.demands) <= MAX_DEMANDS
    return has_few_demands and 0 < _meshed_links(instance) <= MAX_ROUTED_LINKS


def _reservation_routes(instance: Fields) -> str | None:
    """Return the default of `reservation_routes`, which replaces `routes` for reservations.

    The default of `routes` gives alternative routes only in a small mesh, and one route otherwise.
    Reservations can search for alternatives in a larger mesh, up to `MAX_ROUTING_WORK`, so between
    the two limits the result is `auto`. Elsewhere it is `None`, and they follow `routes`.
    """
    has_given_routes = "routes" in instance.protocols.model_fields_set
    if has_given_routes or instance.workload.kind != "demands" or _has_alternative_routes(instance):
        return None

    work = len(instance.workload.demands) * _meshed_links(instance)
    return "auto" if 0 < work <= MAX_ROUTING_WORK else None


def _may_tune_times(instance: Fields) -> bool:
    """Return whether the planner may choose the slot and the generation times.

    This needs listed demands whose rates count delivered pairs. The user may have left open what
    the rates count, so `_completed` fills that in first.
    """
    return instance._completed()._is_tunable


def _fine_slot(instance: Fields) -> float | None:
    """Return a shorter slot for the solve to try; `None` unless the planner chooses the slot."""
    if "slot" in instance.hardware.model_fields_set or not _may_tune_times(instance):
        return None
    return derived_slot(instance, FINE_RESOLUTION)


def _link_success(instance: Fields) -> str | float | None:
    """Return `auto` where the planner may choose the generation times; `None` is the mean wait."""
    if _may_tune_times(instance):
        return "auto"
    workload = instance.workload
    if workload.kind != "random" or workload.served_by != "swaps":
        return None

    # Such demands are drawn among those that reach their fidelity after decoherence. There are
    # none if pairs decay within the mean wait, so a typical link then stops sooner.
    rates = [setting.rate for settings in all_settings(instance) for setting in settings]
    mean_pairs = (
        median_high(rates or [math.inf]) * LONGEST_WAIT * depolarising_time(instance.hardware)
    )
    if mean_pairs >= 1:
        return None
    return max(round(-math.expm1(-mean_pairs), 6), 1e-6)


DEFAULTS = (
    Default(
        path="mode",
        # Periods and cyclic time exist only in a timetable, so a user who sets them wants one.
        value=lambda instance: (
            "timetable" if instance.limits.periods or instance.limits.wrap else "auto"
        ),
        meaning="the better of a timetable and standing reservations",
        matters=_never,
    ),
    Default(
        path="protocols.reservation_routes",
        value=_reservation_routes,
        meaning="alternative routes for reservations and fitted timetables in a large mesh",
        matters=_never,
    ),
    Default(
        path="protocols.routes",
        value=lambda instance: "auto" if _has_alternative_routes(instance) else 1,
        meaning="alternative routes in a small meshed network",
        matters=_has_alternative_routes,
    ),
    Default(
        path="protocols.fidelity",
        value=lambda instance: "ideal" if instance.workload.kind == "tasks" else "decohered",
        meaning="the rates and fidelities of delivered pairs",
        matters=lambda old: old.workload.kind != "requests",
    ),
    Default(
        path="hardware.links",
        # A user who gives a table of nitrogen-vacancy (NV) link settings wants those links.
        value=lambda instance: "nv" if instance.hardware.nv_profile else "single_click",
        meaning="links with fibre loss",
        matters=_never,
    ),
    Default(
        path="hardware.single_click.loss_db_per_km",
        value=lambda _: TELECOM_LOSS,
        meaning="telecom fibre",
        matters=_never,
    ),
    Default(
        path="hardware.swap",
        value=lambda _: SWAP_TIME,
        meaning="a swap in a metropolitan network",
        # Tasks have no swaps, and a swap that takes one slot already cannot become shorter.
        matters=lambda old: old.workload.kind != "tasks" and old.hardware.slot < old.hardware.swap,
    ),
    Default(
        path="hardware.distillation",
        value=lambda instance: instance.hardware.swap,
        meaning="a distillation as fast as a swap",
        matters=_never,
    ),
    Default(
        path="hardware.fine_slot",
        value=_fine_slot,
        meaning="a shorter slot where rounding rejects demands",
        matters=_never,
    ),
    Default(
        path="hardware.slot",
        value=derived_slot,
        meaning="a slot that resolves generations and swaps",
        # Only a timetable counts in slots, and the warning is for a slot that is too coarse.
        matters=lambda old: old.mode != "reservations" and derived_slot(old) < old.hardware.slot,
    ),
    Default(
        path="hardware.link_success",
        value=_link_success,
        meaning="generations that suit the routes and memories",
        matters=_never,
    ),
)
