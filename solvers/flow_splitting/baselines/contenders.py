"""The routing schemes, each defined once for `solve`, `compare`, studies and the service.

A scheme (`Contender`) is a method, its options, and `changes` to the instance. The changes lift
restrictions that apply only to our own plans: packet spraying, for example, is solved with freely
splittable flows even if the user's transport cannot split them.

`SCHEMES` lists the schemes, `contender` adapts one to an instance, and `compared` selects those
that `planner compare` shows by default.
"""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from planner.models.base.errors import CapabilityError
from planner.models.flow_splitting.instance import FlowSplitting
from planner.solvers.contract import Contender
from planner.solvers.flow_splitting.baselines import ecmp
from planner.solvers.flow_splitting.baselines.queue_pairs import format_time, tune_queue_pairs
from planner.solvers.flow_splitting.common.answer import cannot_list, is_infeasible

PINNING_SECONDS = 20.0
"""Pinning flows is NP-hard, and a comparison should not wait for the last percent of a proof."""
PINNING_NEEDS = {"per_target": "one next hop per target", "per_flow": "needs control over paths"}
"""What deploying pinned paths takes, by the value of `workload.routes`."""
FREE: dict[str, Any] = {"workload.splitting": "free", "workload.routes": "per_flow", "limits": {}}
"""The changes that let every flow be split in any way."""

_SPRAYING = Contender(
    name="spraying",
    changes=FREE,
    meaning="ideal packet spraying or adaptive routing; real switches are no faster",
    is_relaxation=True,
)
SCHEMES = (
    Contender(
        name="tables",
        method="tables",
        meaning="static routing by the fabric's own forwarding tables",
    ),
    Contender(
        name="ecmp",
        method="ecmp",
        meaning="each flow is hashed once onto a shortest path, without regard to load",
    ),
    Contender(
        name="ecmp_tuned",
        method="ecmp",
        meaning="ECMP with tuned queue pairs, weighted by link bandwidth where that is faster",
    ),
    Contender(
        name="ethereal",
        method="ethereal",
        meaning="each host splits a few flows equally; needs control over paths",
    ),
    Contender(
        name="pinned", meaning="each flow whole on one planned path", time_limit=PINNING_SECONDS
    ),
    Contender(name="pinned_or_ecmp", meaning="planned BGP routes, and ECMP for the other targets"),
    _SPRAYING,
    replace(_SPRAYING, name="adaptive"),
)


def contender(instance: FlowSplitting, scheme: Contender, options: Mapping[str, Any]) -> Contender:
    """Return a scheme adapted to an instance and to the user's options.

    Raises `CapabilityError` if the scheme does not apply.
    """
    if scheme.method == "ecmp":
        return _ecmp(instance, scheme, options)

    if scheme.name == "ethereal" and instance.workload.routes != "per_flow":
        return replace(scheme, changes=_unrestricted(instance))

    if scheme.is_relaxation and not instance.pin:
        # Spraying keeps NCCL's equal stripes over the planes. A plan that chooses ports can relieve
        # a weak plane, and so beat it.
        is_relaxation = instance.under_nccl is instance
        return replace(scheme, changes=_unrestricted(instance), is_relaxation=is_relaxation)

    if scheme.name == "pinned":
        # Routes per target can be loaded into switches, so they are preferred where they exist.
        is_loadable = instance.topology.kind == "leaf_spine" and cannot_list(instance) is None
        routes = "per_target" if is_loadable else "per_flow"
        changes = FREE | {"workload.splitting": "whole", "workload.routes": routes}
        return replace(
            scheme, changes=changes, meaning=f"{scheme.meaning}; {PINNING_NEEDS[routes]}"
        )

    if scheme.name == "pinned_or_ecmp" and not instance.view.may_hash:
        if reason := instance.why_not_hashed(instance.view):
            raise CapabilityError(f"`{scheme.name}` does not apply: {reason}. Use `pinned`.")
        changes = {"workload.splitting": "whole", "workload.routes": "per_target_or_ecmp"}
        return replace(scheme, changes=changes)
    return scheme


def compared(instance: FlowSplitting, methods: list[str]) -> list[str]:
    """Return the default rows of `compare`, given the methods that support the instance."""
    workload = instance.workload

    hashing = ["ecmp"]
    if not instance.is_infiniband and tune_queue_pairs(instance) is not None:
        hashing.append("ecmp_tuned")
    existing_schemes = list(hashing)
    if "ethereal" in methods and not instance.is_infiniband:
        existing_schemes.append("ethereal")
    our_routes = "pinned" if instance.why_not_hashed(instance.view) else "pinned_or_ecmp"

    if instance.topology.forwarding is not None:
        return ["tables", *hashing, "pinned", our_routes, "adaptive"]
    if workload.training is not None:
        return [*existing_schemes, "pinned", our_routes, "adaptive"]
    if workload.routes == "per_target_or_ecmp":
        return [*existing_schemes, our_routes, "spraying"]
    if instance.view.fabric and (workload.collective or workload.routes == "per_target"):
        if our_routes == "pinned":
            return [*existing_schemes, "spraying", *methods]
        return [*existing_schemes, our_routes, "spraying", *methods]

    # Otherwise the rows are the methods themselves, with tuned ECMP beside ECMP.
    rows = []
    for name in methods:
        rows += hashing if name == "ecmp" else [name]
    return rows


def _ecmp(instance: FlowSplitting, scheme: Contender, user_options: Mapping[str, Any]) -> Contender:
    """Return the scheme `ecmp` or `ecmp_tuned` for an instance."""
    routes = instance.workload.routes
    options: dict[str, Any] = {}
    meaning = scheme.meaning
    if scheme.name == "ecmp_tuned" and not is_infeasible(instance):
        options, meaning = _tuned_options(instance, user_options)
    elif routes == "per_flow" and instance.under_nccl is instance:
        return scheme
    elif routes == "per_target_or_ecmp":
        options = {"queue_pairs": user_options.get("queue_pairs", 1)}
        meaning = "each of NCCL's connections is hashed onto a shortest path"

    # A plan that leaves all flows to ECMP is valid for the instance as it is. A sample of explicit
    # paths may violate its restrictions, which are then lifted.
    is_plan = ecmp.as_plan(instance, {**user_options, **options}) is not None
    changes = {} if is_plan else _unrestricted(instance)
    return replace(scheme, changes=changes, options=options, meaning=meaning)


def _tuned_options(
    instance: FlowSplitting, user_options: Mapping[str, Any]
) -> tuple[dict[str, Any], str]:
    """Return the options with which the method `ecmp` is tuned ECMP, and their description."""
    tuning = None if instance.is_infiniband else tune_queue_pairs(instance)
    if tuning is None:
        raise CapabilityError(
            "`ecmp_tuned` needs flows between hosts on Ethernet, and few enough to sample. "
            "Use `ecmp`."
        )

    options: dict[str, Any] = {"queue_pairs": tuning.count}
    if tuning.is_weighted:
        options["weighted"] = True
    if ecmp.as_plan(instance, {**user_options, **options}) is None:
        options["draws"] = tuning.times[tuning.count].draws

    meaning = f"{tuning.scheme} with NCCL_IB_QPS_PER_CONNECTION={tuning.count}"
    if instance.workload.routes != "per_target_or_ecmp":  # There, the row `ecmp` has this time.
        default_time = tuning.plain.times[1].mean
        meaning += f"; the default needs {format_time(instance, default_time)} of transfer"
    return options, meaning


def _unrestricted(instance: FlowSplitting) -> dict[str, Any]:
    """Return the changes that allow any split over paths, but keep NCCL's stripes over planes."""
    if instance.planes and instance.planes.striped:
        return FREE | {"workload.chooses_ports": False, "pin": {}}
    return FREE
