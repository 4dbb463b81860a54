"""The builders of `planner.formulate`: names and decoding of `timetable` and `reservations`."""

from functools import partial
from typing import Any

from planner.models.base.arrays import FloatArray
from planner.models.base.evaluation import PlanWarning
from planner.models.entanglement_scheduling.costs.reservations import SCOPE, Candidate, nodes_of
from planner.models.entanglement_scheduling.costs.values import demand_values
from planner.models.entanglement_scheduling.evaluation.objective import UNITS
from planner.models.entanglement_scheduling.evaluation.scope import search_scope
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import ReservationPlan, SchedulePlan
from planner.models.entanglement_scheduling.protocols.chain import nodes_on
from planner.solvers.engines.names import name_variables
from planner.solvers.engines.pulp_arrays import put_values
from planner.solvers.entanglement_scheduling.common import sizes
from planner.solvers.entanglement_scheduling.common.answers import other_mode_warnings, plan_of
from planner.solvers.entanglement_scheduling.common.jobs import jobs_of, max_overlap
from planner.solvers.entanglement_scheduling.formulation import reservations
from planner.solvers.entanglement_scheduling.formulation.timetable import add_admission, build_model
from planner.solvers.formulation import Builder, Formulation


def _timetable_formulation(instance: EntanglementScheduling) -> Formulation:
    view = instance.view
    jobs = jobs_of(view)
    cp = build_model(jobs, break_symmetry=False)
    admitted = add_admission(cp, view)

    protocol: dict[tuple[str, int], Any] = {}
    chosen_start: dict[tuple[str, int], Any] = {}
    start: dict[tuple[str, int], Any] = {}
    nodes = view.network.names
    memories: dict[tuple[str, str], Any] = {(j, node): 0 for j in admitted for node in nodes}
    route: dict[tuple[str, int], tuple[str, ...]] = {}
    for job, literals, starts in zip(jobs.jobs, cp.admit, cp.start, strict=True):
        name = view.demands[job.demand].name
        for mode, literal in zip(job.modes, literals, strict=True):
            protocol[name, mode.alternative] = literal
            for pool, spans in mode.held:
                memories[name, nodes[view.pool_node[pool]]] += max_overlap(spans) * literal
            if not view.is_rigid:
                source, _, _ = view.demands[job.demand].ends_and_fidelity
                links = view.candidates_of(job.demand)[mode.alternative].path
                passed = nodes_on(view.network, list(links), source)
                route[name, mode.alternative] = tuple(nodes[node] for node in passed)
        chosen_start |= {(name, repetition): variable for repetition, variable in enumerate(starts)}
        for repetition in range(jobs.hyperperiod // job.period):
            is_chosen = repetition < len(starts)
            later = repetition * job.period
            start[name, repetition] = starts[repetition] if is_chosen else starts[0] + later

    variables = name_variables({"admitted": admitted, "protocol": protocol, "start": chosen_start})
    return Formulation(
        library="cpsat",
        model=cp.model,
        variables=variables | {"start": start, "memories": memories},
        data={"route": route},
        objective=instance.objective,
        unit=UNITS.get(instance.objective, "1"),
        scale=1 / jobs.scale,
        accuracy="exact" if view.is_rigid else "restriction",
        scope="every schedule" + ("" if view.is_rigid else " of the candidate protocols"),
        bound_scope=search_scope(view),
        decode=lambda values: plan_of(view, cp.starts(values)),
        warnings=partial(other_mode_warnings, instance, "a timetable", "reservations"),
        _fixed_choices=partial(_fixed_periods, instance),
    )


def _fixed_periods(
    instance: EntanglementScheduling, plan: SchedulePlan | None
) -> PlanWarning | None:
    """Warn that a rejected demand may need another period, or a detour that was left out."""
    if plan is not None and len(plan.demand) == len(instance.view.demands):
        return None
    if instance._is_fitted and not instance.protocols.widened:
        field = "protocols.widened"
        cause = "The model has no detours or distillation, which would make it too large."
    elif instance.limits.periods and not instance._is_written("limits.periods"):
        field = "limits.periods"
        cause = "Periods and routes were chosen before the constraints, and others may serve more."
    else:
        return None
    fix = (
        "Where you can, remove links or set a demand's `mandatory` in the instance instead. "
        "A number in `protocols.routes` lets long detours distil too."
    )
    return PlanWarning(code="model-restricted", field=field, message=f"{cause} {fix}")


def _refuses(instance: EntanglementScheduling) -> str | None:
    return sizes.refuses_windows(instance) or sizes.refuses_phases(instance)


def _with_detours(instance: EntanglementScheduling) -> EntanglementScheduling:
    """Return the instance with detours and distillation, unless their model would be too large."""
    if not instance._is_fitted or instance.protocols.widened:
        return instance
    widened = instance._with_chosen("protocols", widened=True)
    view = widened.view
    intervals = sum(
        view.hyperperiod // demand.period * len(shape.pool)
        for demand, shapes in zip(view.demands, view.shapes, strict=True)
        for shape in shapes
    )
    pairs = sum(map(len, view.shapes)) ** 2 // 2
    return widened if intervals <= sizes.MAX_INTERVALS and pairs <= sizes.MAX_PAIRS else instance


CP = Builder(
    build=_timetable_formulation,
    refuses=sizes.timetables_only(sizes.refusing_budget(_refuses)),
    takes_plan="mode",
    unpruned=_with_detours,
)


def reservation_formulation(instance: EntanglementScheduling) -> Formulation:
    """Return the ILP of standing reservations, with values scaled to at most 1."""
    view = instance.view
    network, value = view.network, demand_values(view)
    scale = float(value.max()) or 1.0
    ilp = reservations.build_model(view, value / scale)
    candidates = {(j, k): each for j, own in ilp.candidates.items() for k, each in enumerate(own)}

    def decode(values: FloatArray) -> ReservationPlan:
        put_values(ilp.model, values)
        taken = (each for key, each in candidates.items() if ilp.candidate[key].value() > 0.5)
        return ReservationPlan(reservations=tuple(x for each in taken for x in each.reservations))

    def route(candidate: Candidate) -> tuple[str, ...]:
        paths = (nodes_of(view, x)[:: -1 if x.reverse else 1] for x in candidate.reservations)
        return tuple(dict.fromkeys(network.names[node] for path in paths for node in path))

    variables = name_variables(
        {"admitted": ilp.admitted, "candidate": ilp.candidate, "qubits": ilp.qubits}
    )
    return Formulation(
        library="pulp",
        model=ilp.model,
        variables=variables | {"memories": ilp.memories},
        constraints=ilp.constraints,
        data={"route": {key: route(each) for key, each in candidates.items()}},
        objective=instance.objective,
        unit=UNITS.get(instance.objective, "1"),
        scale=scale,
        accuracy="restriction",
        scope=SCOPE,
        bound_scope=SCOPE,
        decode=decode,
        warnings=partial(other_mode_warnings, instance, "standing reservations", "cp"),
        _fixed_choices=partial(_fixed_routes, instance),
    )


def _fixed_routes(
    instance: EntanglementScheduling, plan: ReservationPlan | None
) -> PlanWarning | None:
    """Warn that a rejected demand may need a route that `auto` has not selected."""
    rules = instance.protocols
    serves_all = plan is not None and len(plan.demand) == len(instance.view.demands)
    if serves_all or "auto" not in (rules.routes, rules.reservation_routes):
        return None
    message = (
        "The routes were chosen without the added constraints, and others may serve more. Set "
        "`protocols.routes` to a number, such as 20."
    )
    return PlanWarning(code="model-restricted", field="protocols.routes", message=message)


ILP = Builder(build=reservation_formulation, refuses=sizes.refuses_reservations, takes_plan="mode")
