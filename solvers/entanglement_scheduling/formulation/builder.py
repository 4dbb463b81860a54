"""The builders of `planner.formulate`, which hand a solver model to the user for extension.

`CP` gives the CP-SAT model of a periodic timetable (see `timetable`), and `ILP` the PuLP model of
standing reservations (see `reservations`). Each builder labels the variables with the names of
demands and nodes, and supplies a function that decodes a solution into a plan.

Both models only choose among candidates that were computed beforehand, without the user's added
constraints. If a solution rejects a demand, a warning says so.
"""

from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from typing import Any

from planner.models.base.arrays import FloatArray
from planner.models.base.artefacts import Plan
from planner.models.base.evaluation import PlanWarning
from planner.models.entanglement_scheduling.costs.reservations import SCOPE, Candidate
from planner.models.entanglement_scheduling.costs.reserved_route import nodes_of
from planner.models.entanglement_scheduling.costs.values import demand_values
from planner.models.entanglement_scheduling.evaluation.objective import UNITS
from planner.models.entanglement_scheduling.evaluation.scope import search_scope
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import ReservationPlan, SchedulePlan
from planner.models.entanglement_scheduling.protocols.chain import nodes_on
from planner.models.entanglement_scheduling.view import View
from planner.solvers.engines.names import name_variables
from planner.solvers.engines.pulp_arrays import put_values
from planner.solvers.entanglement_scheduling.common import sizes
from planner.solvers.entanglement_scheduling.common.answers import other_mode_warnings, plan_of
from planner.solvers.entanglement_scheduling.common.jobs import JobSet, jobs_of, max_overlap
from planner.solvers.entanglement_scheduling.formulation import reservations
from planner.solvers.entanglement_scheduling.formulation.fitting import (
    ReservationFit,
    TimetableFit,
    best_in_neighbourhoods,
)
from planner.solvers.entanglement_scheduling.formulation.timetable import add_admission, build_model
from planner.solvers.entanglement_scheduling.formulation.timetable_variables import IntervalModel
from planner.solvers.formulation import Builder, Formulation

_TIMETABLE_MODEL = '`pl.formulate(instance, "cp")` gives the model of the timetable'


def _timetable_formulation(instance: EntanglementScheduling) -> Formulation:
    """Return the CP-SAT model of a timetable, with variables labelled by demand."""
    view = instance.view

    jobs = jobs_of(view)

    # The user's constraints may distinguish demands that are otherwise interchangeable.
    cp = build_model(jobs, break_symmetry=False)
    admitted = add_admission(cp, view)

    protocol = _protocol_literals(view, cp)
    start_variables, all_starts = _starts(view, cp)
    variables = name_variables(
        {"admitted": admitted, "protocol": protocol, "start": start_variables}
    )

    fit = TimetableFit(view, cp, admitted)
    routes = _protocol_routes(view, jobs)

    # A *rigid* workload has tasks with a fixed use of qubits, so the model covers all its plans.
    # Otherwise the model is a restriction to the candidate protocols.
    scope = "every schedule"
    if not view.is_rigid:
        scope += " of the candidate protocols"
    return Formulation(
        library="cpsat",
        model=cp.model,
        variables=variables | {"start": all_starts, "memories": _peak_memories(view, cp)},
        quantities=_quantities(view, admitted, protocol, routes),
        data={"route": routes},
        objective=instance.objective,
        unit=UNITS.get(instance.objective, "1"),
        # This converts the model's integer objective back to `unit`.
        scale=1 / jobs.scale,
        accuracy="exact" if view.is_rigid else "restriction",
        scope=scope,
        bound_scope=search_scope(view),
        decode=lambda values: plan_of(view, cp.starts(values)),
        # If a demand is rejected, suggest the model of the kind `reservations`.
        warnings=partial(other_mode_warnings, instance, "a timetable", "reservations"),
        # Warn if choices that preceded the model may not suit the user's constraints.
        _fixed_choices=partial(_warn_of_timetable_choices, instance),
        _assignment=fit.assignment,
        _fit=partial(best_in_neighbourhoods, fit),
    )


def _quantities(
    view: View,
    admitted: Mapping[str, Any],
    chosen: Mapping[tuple[str, int], Any],
    routes: Mapping[tuple[str, int], tuple[str, ...]],
) -> dict[str, list[Any]]:
    """Return the entries of `admitted` and `visits`; a demand has at most one chosen candidate."""
    visits: dict[tuple[str, str], Any] = {
        (demand, node): 0 for demand in admitted for node in view.network.names
    }
    for (demand, index), nodes in routes.items():
        for node in nodes:
            visits[demand, node] = visits[demand, node] + chosen[demand, index]
    return {"admitted": list(admitted.values()), "visits": list(visits.values())}


def _protocol_literals(view: View, cp: IntervalModel) -> dict[tuple[str, int], Any]:
    """Return by (demand, index of a protocol) the literal that chooses this protocol."""
    protocol: dict[tuple[str, int], Any] = {}
    for job, literals in zip(cp.jobs.jobs, cp.admit, strict=True):
        name = view.demands[job.demand].name
        for mode, literal in zip(job.modes, literals, strict=True):
            protocol[name, mode.alternative] = literal
    return protocol


def _starts(
    view: View, cp: IntervalModel
) -> tuple[dict[tuple[str, int], Any], dict[tuple[str, int], Any]]:
    """Return by (demand, repetition) the start variables, and then the starts of all repetitions.

    The two differ for a strictly periodic job. Only its first start is a variable, and the others
    follow at multiples of its period.
    """
    variables: dict[tuple[str, int], Any] = {}
    all_starts: dict[tuple[str, int], Any] = {}
    for job, job_variables in zip(cp.jobs.jobs, cp.start, strict=True):
        name = view.demands[job.demand].name
        for repetition in range(cp.jobs.hyperperiod // job.period):
            key = name, repetition
            if repetition < len(job_variables):
                all_starts[key] = variables[key] = job_variables[repetition]
            else:
                all_starts[key] = job_variables[0] + repetition * job.period
    return variables, all_starts


def _peak_memories(view: View, cp: IntervalModel) -> dict[tuple[str, str], Any]:
    """Return by (demand, node) the chosen protocol's peak qubits, summed over the node's pools."""
    nodes = view.network.names
    memories: dict[tuple[str, str], Any] = {
        (demand.name, node): 0 for demand in view.demands for node in nodes
    }
    for job, literals in zip(cp.jobs.jobs, cp.admit, strict=True):
        name = view.demands[job.demand].name
        for mode, literal in zip(job.modes, literals, strict=True):
            # A pool is a node's communication or storage qubits. Each span of time holds one qubit.
            for pool, spans in mode.held:
                memories[name, nodes[view.pool_node[pool]]] += max_overlap(spans) * literal
    return memories


def _protocol_routes(view: View, jobs: JobSet) -> dict[tuple[str, int], tuple[str, ...]]:
    """Return by (demand, index of a protocol) the nodes of its route; rigid tasks have none."""
    if view.is_rigid:
        return {}

    routes = {}
    for job in jobs.jobs:
        demand = view.demands[job.demand]
        source, _, _ = demand.ends_and_fidelity
        for mode in job.modes:
            links = view.candidates_of(job.demand)[mode.alternative].path
            nodes = nodes_on(view.network, list(links), source)
            names = tuple(view.network.names[node] for node in nodes)
            routes[demand.name, mode.alternative] = names
    return routes


def _lacks_detours(instance: EntanglementScheduling) -> bool:
    """Return whether the candidates use only swaps on the shortest routes.

    That is the default if the time to generate a pair is fitted to each demand's period
    (`_is_fitted`). Setting `protocols.widened` adds detours and distillation.
    """
    return instance._is_fitted and not instance.protocols.widened


def _warn_of_timetable_choices(
    instance: EntanglementScheduling, plan: SchedulePlan | None
) -> PlanWarning | None:
    """Warn that a rejected demand may need another period, or a detour that was left out.

    `plan` solves the model with the user's constraints; it is `None` if no solution was found.
    """
    if plan is not None and len(plan.demand) == len(instance.view.demands):
        return None

    if _lacks_detours(instance):
        field = "protocols.widened"
        cause = "The model has no detours or distillation, which would make it too large."
    elif instance.limits.periods and not instance._is_written("limits.periods"):
        # The periods come from the planner, not from the user.
        field = "limits.periods"
        cause = "Periods and routes were chosen before the constraints."
    else:
        return None

    return PlanWarning(code="model-restricted", field=field, message=cause)


def _refuses(instance: EntanglementScheduling) -> str | None:
    """Return why the model would have too many intervals or pairs of protocols, if it would."""
    return sizes.refuses_windows(instance) or sizes.refuses_phases(instance)


def _with_detours(instance: EntanglementScheduling) -> EntanglementScheduling:
    """Return the instance with detours and distillation, unless their model would be too large."""
    if not _lacks_detours(instance):
        return instance

    widened = instance._with_chosen("protocols", widened=True)
    return widened if _is_small_enough(widened.view) else instance


def _timetable_with_detours(instance: EntanglementScheduling) -> Formulation | None:
    """Return the model with detours, if the instance's own has none and this one is not too large.

    Its candidates are not those of the instance, so it proves nothing about any class of its plans.
    """
    widened = _with_detours(instance)
    if widened is instance:
        return None
    return replace(_timetable_formulation(widened), bound_scope=None)


def _is_small_enough(view: View) -> bool:
    """Return whether the timetable model would stay within the limits on its size."""
    # Each segment of a shape needs an interval variable in every repetition.
    intervals = 0
    for demand, shapes in zip(view.demands, view.shapes, strict=True):
        repetitions = view.hyperperiod // demand.period
        intervals += repetitions * sum(len(shape.pool) for shape in shapes)

    # Each pair of protocols may need a constraint on the offset between their starts.
    protocols = sum(map(len, view.shapes))
    pairs = protocols**2 // 2
    return intervals <= sizes.MAX_INTERVALS and pairs <= sizes.MAX_PAIRS


def _in_mode(mode: str, instance: EntanglementScheduling) -> EntanglementScheduling:
    """Return the instance with only one mode, if it allows both."""
    allows_both = instance.mode == "auto" and instance._allows_reservations
    return instance._with_fields(mode=mode) if allows_both else instance


CP = Builder(
    build=_timetable_formulation,
    # The two wrappers also refuse instances that ask for no timetable, or have a qubit budget.
    refuses=sizes.timetables_only(sizes.refusing_budget(_refuses)),
    takes_plan="mode",  # A plan that the user passes selects `CP` or `ILP` by its kind.
    in_its_mode=partial(_in_mode, "timetable"),
    is_in_its_mode=lambda plan: isinstance(plan, SchedulePlan),
    unpruned=_with_detours,  # The user's constraints may make detours necessary.
    wider=_timetable_with_detours,
)


def reservation_formulation(instance: EntanglementScheduling) -> Formulation:
    """Return the ILP of standing reservations, with values scaled to at most 1."""
    view = instance.view
    value = demand_values(view)
    scale = float(value.max()) or 1.0

    # A candidate is a set of reservations that serves one demand. `ilp.candidates` lists them by
    # the demand's name, and `ilp.candidate[name, index]` is the binary variable that selects one.
    ilp = reservations.build_model(view, value / scale)

    candidates = {}
    for name, of_demand in ilp.candidates.items():
        for index, candidate in enumerate(of_demand):
            candidates[name, index] = candidate

    def decode(values: FloatArray) -> ReservationPlan:
        put_values(ilp.model, values)
        chosen = [
            reservation
            for key, candidate in candidates.items()
            if ilp.candidate[key].value() > 0.5
            for reservation in candidate.reservations
        ]
        return ReservationPlan(reservations=tuple(chosen))

    fit = ReservationFit(view, ilp)
    routes = {key: _candidate_nodes(view, candidate) for key, candidate in candidates.items()}
    variables = name_variables(
        {"admitted": ilp.admitted, "candidate": ilp.candidate, "qubits": ilp.qubits}
    )
    return Formulation(
        library="pulp",
        model=ilp.model,
        variables=variables | {"memories": ilp.memories},
        constraints=ilp.constraints,
        quantities=_quantities(view, ilp.admitted, ilp.candidate, routes),
        data={"route": routes},
        objective=instance.objective,
        unit=UNITS.get(instance.objective, "1"),
        scale=scale,
        accuracy="restriction",
        scope=SCOPE,
        bound_scope=SCOPE,
        decode=decode,
        warnings=partial(other_mode_warnings, instance, "standing reservations", "cp"),
        _fixed_choices=partial(_warn_of_route_choices, instance),
        _assignment=fit.assignment,
        _fit=partial(best_in_neighbourhoods, fit),
    )


def _candidate_nodes(view: View, candidate: Candidate) -> tuple[str, ...]:
    """Return the distinct nodes on a candidate's routes, each read from the demand's source."""
    nodes: list[int] = []
    for reservation in candidate.reservations:
        path = nodes_of(view, reservation)
        if reservation.reverse:  # The demand's target makes this reservation.
            path = path[::-1]
        nodes += path
    return tuple(dict.fromkeys(view.network.names[node] for node in nodes))


def _warn_of_route_choices(
    instance: EntanglementScheduling, plan: ReservationPlan | None
) -> PlanWarning | None:
    """Warn that a rejected demand may need a route that `auto` has not selected."""
    rules = instance.protocols
    serves_all = plan is not None and len(plan.demand) == len(instance.view.demands)
    if serves_all or "auto" not in (rules.routes, rules.reservation_routes):
        return None

    message = "The routes of `protocols.routes` were chosen without the added constraints."
    return PlanWarning(code="model-restricted", field="protocols.routes", message=message)


def _refuses_reservations(instance: EntanglementScheduling) -> str | None:
    refusal = sizes.refuses_reservations(instance)
    if refusal and CP.refuses(instance) is None:
        return f"{refusal}; {_TIMETABLE_MODEL}"
    return refusal


def _warn_of_timetable(instance: EntanglementScheduling, plan: Plan | None) -> str | None:
    """Warn that a file omits the timetable, unless reservations were planned or asked for."""
    if isinstance(plan, ReservationPlan) or instance.mode == "reservations":
        return None
    return (
        "This file has the model of standing reservations, not the timetable, so its optimum is "
        f"not that of a timetable. {_TIMETABLE_MODEL}."
    )


ILP = Builder(
    build=reservation_formulation,
    refuses=_refuses_reservations,
    takes_plan="mode",
    in_its_mode=partial(_in_mode, "reservations"),
    is_in_its_mode=lambda plan: isinstance(plan, ReservationPlan),
    omits=_warn_of_timetable,
)
