"""The CP-SAT model of `windows` for `planner.formulate`, for all demands at once."""

from functools import partial
from typing import Any

from planner.models.base.evaluation import PlanWarning
from planner.models.entanglement_scheduling.evaluation.objective import UNITS
from planner.models.entanglement_scheduling.evaluation.scope import search_scope
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import SchedulePlan
from planner.models.entanglement_scheduling.protocols.chain import nodes_on
from planner.solvers.engines.names import name_variables
from planner.solvers.entanglement_scheduling.common import sizes
from planner.solvers.entanglement_scheduling.common.answers import other_mode_warnings, plan_of
from planner.solvers.entanglement_scheduling.common.jobs import jobs_of, max_overlap
from planner.solvers.entanglement_scheduling.formulation.timetable import build_model
from planner.solvers.formulation import Builder, Formulation


def _build(instance: EntanglementScheduling) -> Formulation:
    view = instance.view
    jobs = jobs_of(view)
    cp = build_model(jobs, break_symmetry=False)
    protocol: dict[tuple[str, int], Any] = {}
    chosen_start: dict[tuple[str, int], Any] = {}
    start: dict[tuple[str, int], Any] = {}
    mode_literals: dict[str, list[Any]] = {demand.name: [] for demand in view.demands}
    nodes = view.network.names
    memories: dict[tuple[str, str], Any] = {(j, node): 0 for j in mode_literals for node in nodes}
    route: dict[tuple[str, int], tuple[str, ...]] = {}
    for job, literals, starts in zip(jobs.jobs, cp.admit, cp.start, strict=True):
        name = view.demands[job.demand].name
        mode_literals[name] = literals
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
    admitted = {name: cp.model.new_bool_var("") for name in mode_literals}
    for demand in view.demands:
        # A demand that no protocol serves is in no job, and would otherwise be dropped silently.
        chosen = sum(mode_literals[demand.name])
        cp.model.add(admitted[demand.name] == chosen).with_name("admission")
        if demand.mandatory:
            cp.model.add(admitted[demand.name] == 1).with_name("admission")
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
    build=_build,
    refuses=sizes.timetables_only(sizes.refusing_budget(_refuses)),
    takes_plan="mode",
    unpruned=_with_detours,
)
