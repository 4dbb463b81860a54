"""The CP-SAT model of `windows` for `planner.formulate`, for all demands at once."""

from typing import Any

from planner.models.entanglement_scheduling.evaluation.objective import UNITS
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.solvers.engines.names import name_variables
from planner.solvers.entanglement_scheduling import sizes
from planner.solvers.entanglement_scheduling.answers import plan_of
from planner.solvers.entanglement_scheduling.model.jobs import jobs_of
from planner.solvers.entanglement_scheduling.model.programme import build
from planner.solvers.formulation import Builder, Formulation


def _build(instance: EntanglementScheduling) -> Formulation:
    view = instance.view
    jobs = jobs_of(view)
    built = build(jobs, break_symmetry=False)
    protocol: dict[tuple[str, int], Any] = {}
    chosen_start: dict[tuple[str, int], Any] = {}
    start: dict[tuple[str, int], Any] = {}
    ways: dict[str, list[Any]] = {want.name: [] for want in view.demands}
    for job, literals, starts in zip(jobs.jobs, built.admit, built.start, strict=True):
        name = view.demands[job.demand].name
        ways[name] = literals
        for way, literal in zip(job.ways, literals, strict=True):
            protocol[name, way.alternative] = literal
        chosen_start |= {(name, repetition): each for repetition, each in enumerate(starts)}
        for repetition in range(jobs.hyperperiod // job.period):
            is_chosen = repetition < len(starts)
            later = repetition * job.period
            start[name, repetition] = starts[repetition] if is_chosen else starts[0] + later
    admitted = {name: built.model.new_bool_var("") for name in ways}
    for want in view.demands:
        # A demand that no protocol serves is in no job, and would otherwise be dropped silently.
        built.model.add(admitted[want.name] == sum(ways[want.name]))
        if want.mandatory:
            built.model.add(admitted[want.name] == 1)
    variables = name_variables({"admitted": admitted, "protocol": protocol, "start": chosen_start})
    return Formulation(
        library="cpsat",
        model=built.model,
        variables=variables | {"start": start},
        objective=instance.objective,
        unit=UNITS.get(instance.objective, "1"),
        scale=1 / jobs.scale,
        accuracy="exact" if view.is_rigid else "restriction",
        scope="every schedule" + ("" if view.is_rigid else " of the candidate protocols"),
        decode=lambda values: plan_of(view, built.starts(values)),
    )


def _refuses(instance: EntanglementScheduling) -> str | None:
    return sizes.refuses_windows(instance) or sizes.refuses_phases(instance)


CP = Builder(build=_build, refuses=sizes.fixed(_refuses))
