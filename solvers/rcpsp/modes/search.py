"""The method `cpsat` for projects with modes, budgets, breaks or weighted tardiness.

`opening` samples a few schedules without a solver. `solve` then takes these steps, while a gap
between the best plan and the lower bound remains:

1. Solve a linear relaxation. Its duals, the *prices*, give a bound and a cost for each mode.
2. Sample schedules that prefer cheap modes.
3. Run CP-SAT briefly with one worker.
4. Raise the bound by Lagrangian relaxation, and improve the plan by a genetic algorithm.
5. Raise the bound by branch-and-bound trees.
6. Run CP-SAT with all workers for the remaining time.

The bounds of steps 1, 4 and 5 are *verified*: they have a proof that can be checked without a
solver. CP-SAT's bound has none, so if it closes the gap, steps 4 and 5 try to prove it again.

Each step gets a share of the remaining time. All shares and sizes are tuning values.
"""

import math
import sys
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.rcpsp.bounds import best_bound
from planner.models.rcpsp.certificate import (
    BoundsCertificate,
    DemandCertificate,
    ExcludedCertificate,
    PartCertificate,
    PricesProof,
    Proof,
    TardinessProof,
)
from planner.models.rcpsp.instance import Rcpsp
from planner.models.rcpsp.plan import ModesPlan, RcpspPlan, SchedulePlan
from planner.models.rcpsp.prices import Priced, no_prices
from planner.models.rcpsp.project import Project
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.cpsat import solve_cpsat
from planner.solvers.engines.outcome import Status
from planner.solvers.rcpsp.answers import impossible
from planner.solvers.rcpsp.cycle_structures import structures
from planner.solvers.rcpsp.modes import genetic, multipliers
from planner.solvers.rcpsp.modes.generation import improving, left_shifted, path_of_cheapest
from planner.solvers.rcpsp.modes.model import MultiModeModel, count_breaks
from planner.solvers.rcpsp.modes.multipliers import Guide
from planner.solvers.rcpsp.modes.proofs import Trees, best_prices, resource_prices
from planner.solvers.rcpsp.modes.serial import closes_cycle
from planner.solvers.resources import cores

_SOLVER = "CP-SAT"

_SMALL = 15
"""Activities up to which a short tree is tried first; it saves loading the solvers."""
_MEDIUM = 50
"""Activities up to which one CP-SAT worker often closes the gap."""
_LARGE = 400
"""Activities above which quick prices precede the LP, and heuristics precede CP-SAT."""
_MAX_BREAKS = 2_000_000
"""Breaks, summed over the modes, above which CP-SAT is skipped if there is a plan."""

_TREE_WORK = 40_000_000
"""The default effort for branch-and-bound trees, in table cells: about half a second."""
_SUBGRADIENT_STEPS = 400
_MIN_LAGRANGIAN_RATIO = 1.05
"""Ratio of makespan to verified bound from which Lagrangian relaxation is worth its time."""
_SAMPLES_WITHOUT_SOLVER = 30
"""Schedules to sample if CP-SAT is skipped and there is no time limit."""
_SAMPLES_BEFORE_BREEDING = 30
_BREEDING_TRIAL = 0.3
"""Progress at which the genetic algorithm ends if no child has been feasible."""
_MAX_SHARED_SECONDS = 120
"""A step with a share below 1 takes that share of at most this time, even without a time limit."""

_SINGLE_WORKER = {
    "num_workers": 1,
    "max_number_of_conflicts": 30_000,
    # Linear relaxations of cumulative resources are weak and cost most of the time.
    "linearization_level": 0,
    "cp_model_probing_level": 0,
    "symmetry_level": 0,
    "max_presolve_iterations": 1,
}
"""One worker that learns from conflicts; it closes most projects sooner than a full presolve."""


def opening(instance: Rcpsp, run: Run) -> Answer | None:
    """Search briefly without a solver, and return the answer if it is final.

    Otherwise return `None`. The best plan is left in `run.previous`, where `solve` finds it.
    """
    project = instance.project
    infeasible = trivially_infeasible(project)
    if infeasible is not None:
        return infeasible

    search = _Search(project, run)
    if len(project.first) > _LARGE:
        infeasible = search.apply_prices(resource_prices(project))
        if infeasible is not None:
            return infeasible

    if len(project.first) <= _SMALL:
        search.sample(5, share=1.0)
        search.grow_trees(no_prices(project), share=0.2, work=_TREE_WORK // 40)
    else:
        search.sample(1, share=1.0)
    run.previous = search.plan

    # Without a plan, a closed gap means infeasibility, whose proof is left to `solve`.
    if search.plan is not None and search.is_closed():
        return search.answer()
    return None


def solve(instance: Rcpsp, run: Run) -> Answer:
    """Return the best plan, with the best lower bound that can be proved."""
    project = instance.project
    infeasible = trivially_infeasible(project)
    if infeasible is not None:
        return infeasible

    search = _Search(project, run)
    is_large = len(project.first) > _LARGE
    if is_large:
        infeasible = search.apply_prices(resource_prices(project))
        if infeasible is not None:
            return infeasible

    lp_run = run.part(1 / 3)
    prices = best_prices(project, project.horizon, lp_run)
    search.deterministic = lp_run.stopping() is None
    infeasible = search.apply_prices(prices, includes_lags=True)
    if infeasible is not None:
        return infeasible

    search.sample(3, share=1.0 if is_large else 0.5)
    if search.is_too_large_for_cpsat():
        return _sample_until_end(search, run)
    if search.plan is None:
        infeasible = _find_infeasible_component(instance, search.stop_after(share=0.3))
        if infeasible is not None:
            return infeasible

    _close_gap(search, project, prices, run.budget.workers)

    # Every feasible project has a plan with an objective of at most `worst`, within its `horizon`.
    if search.lower_bound > project.worst:
        trees = Trees(project, prices, search.stop_after(share=0.4))
        proof = trees.refute(project.horizon, _TREE_WORK)
        if proof is None:
            return Answer(infeasible=True, solver=_SOLVER, backends=search.backends)
        return Answer(certificate=ExcludedCertificate(proof=proof), infeasible=True)

    # Raise the verified bound. Trees for the tardiness use the multipliers, so these come first.
    if search.is_closed():
        if project.minimises_tardiness:
            search.relax(share=0.2)
        search.grow_trees(prices, share=0.4)
        search.relax(share=0.1)
    return search.answer()


def _close_gap(
    search: "_Search", project: Project, prices: PricesProof, workers: int | None
) -> None:
    """Run steps 3 to 6."""
    activities = len(project.first)
    search.find_first_plan()
    if activities <= _LARGE or search.plan is None:
        search.run_cpsat(share=0.25 if activities <= _MEDIUM else 0.1, options=_SINGLE_WORKER)
    if search.is_closed():
        return

    # The larger the project, the less CP-SAT gains, so the more time goes to the heuristics.
    relative_size = min(1.0, activities / (2 * _MEDIUM))
    if search.can_breed():
        has_maximum_lags = closes_cycle(project).any()
        if has_maximum_lags:
            # Sampling repairs maximum lags at once; breeding needs tens of generations for it.
            search.sample(_SAMPLES_BEFORE_BREEDING, share=0.15 * relative_size)
        search.relax(share=0.3)
        search.breed(generations=activities**2 // 10, share=min(0.85, 1.25 * relative_size))
    else:
        search.sample(10 * activities, share=max(0.2, 0.4 * relative_size))
        search.relax(share=0.3 * relative_size)
    search.grow_trees(prices, share=0.25 if project.minimises_tardiness else 0.06)

    # With few workers, none is spent on the weak linear relaxation.
    options: dict[str, Any] = {"num_workers": workers or min(8, max(2, cores()))}
    if options["num_workers"] <= 2:
        options |= {"subsolvers": ["no_lp"], "linearization_level": 0}
    search.run_cpsat(share=1.0, options=options)


def _sample_until_end(search: "_Search", run: Run) -> Answer:
    """Spend the rest of the run on sampling, in place of CP-SAT."""
    samples = _SAMPLES_WITHOUT_SOLVER if run.remaining() is None else sys.maxsize
    search.sample(samples, share=1.0)

    note = f"The modes overlap too many breaks for {_SOLVER}; schedules were only sampled."
    answer = replace(search.answer(), notes=(note,))
    return answer if search.is_closed() else replace(answer, stopped_by=run.stopping())


def trivially_infeasible(project: Project) -> Answer | None:
    """Return the answer "infeasible" if lags, time windows or one activity exclude every plan."""
    # An activity has no usable mode only if each of its modes exceeds some capacity.
    without_mode = np.flatnonzero(~project.most(project.usable))
    if len(without_mode):
        activity = int(without_mode[0])
        resource = int(np.argmax(project.held[project.first[activity]] > project.capacity))
        certificate = DemandCertificate(activity=activity, resource=resource)
        return Answer(certificate=certificate, infeasible=True)

    # `anchored` has the shortest durations, and the time windows as lags from a dummy activity.
    return impossible(project.anchored)


def _find_infeasible_component(instance: Rcpsp, stop: Callable[[], bool]) -> Answer | None:
    """Return the answer "infeasible" if a small strongly connected set of activities has no plan.

    Such a set has a short horizon, so a tree refutes it sooner than the whole project.
    """
    activities = len(instance.activities)
    for component in sorted(structures(instance.view), key=len):
        members = component[component < activities]  # Without the dummy activity for time 0.
        is_small_proper_subset = len(members) <= min(_SMALL, activities - 1)
        if len(component) > 1 and is_small_proper_subset and not stop():
            certificate = _refute_subset(instance, members, _TREE_WORK // 4, stop)
            if certificate is not None:
                return Answer(certificate=_shrink(instance, certificate, stop), infeasible=True)
    return None


def _refute_subset(
    instance: Rcpsp, members: IntArray, work: int, stop: Callable[[], bool]
) -> PartCertificate | None:
    """Return a proof that these activities have no plan by themselves, if one is found."""
    subproject = instance.part(members.tolist())
    proof = Trees(subproject, no_prices(subproject), stop).refute(subproject.horizon, work)
    return None if proof is None else PartCertificate(members=members, proof=proof)


def _shrink(
    instance: Rcpsp, certificate: PartCertificate, stop: Callable[[], bool]
) -> PartCertificate:
    """Drop the activities without which the others are still infeasible.

    All activities with deadlines are in one component, even if they play no part in the conflict.
    """
    for member in certificate.members.tolist():
        others = certificate.members[certificate.members != member]
        if len(others) and not stop():
            certificate = _refute_subset(instance, others, _TREE_WORK // 40, stop) or certificate
    return certificate


class _Search:
    """The best plan and bounds so far, and the steps that improve them."""

    def __init__(self, project: Project, run: Run) -> None:
        self._project = project
        self._run = run
        self.plan: RcpspPlan | None = None
        self._upper_bound = project.worst + 1
        """The objective of `plan`; until there is one, more than any optimum can be."""

        self._proof: Proof
        if project.minimises_tardiness:
            self._verified_bound, self._proof = multipliers.without_resources(project)
        else:
            self._verified_bound, self._proof = best_bound(project.anchored, 0)
        self.lower_bound = self._verified_bound
        """The better of the verified bound and the bound that CP-SAT reports."""

        self._mode_cost: FloatArray = project.duration.astype(float)
        self._guide: Guide | None = None
        """The Lagrangian relaxation's fractional solution, once it has been solved."""
        self.deterministic = True
        """Whether neither the clock nor a race between workers has influenced the search."""
        self.backends: dict[str, str] = {}
        if isinstance(run.previous, SchedulePlan | ModesPlan):
            self._offer_plan("schedules", run.previous)

    def is_closed(self) -> bool:
        """Return whether the requested gap is reached, or the project is known to be infeasible."""
        gap = 0 if self.plan is None else self._run.budget.gap
        return self.lower_bound * (1 + gap) >= self._upper_bound

    def stop_after(self, share: float) -> Callable[[], bool]:
        """Return a stopping test for a step that begins now and gets this share of the time."""
        deadline = self._run.elapsed() + self._seconds(share)

        def is_over() -> bool:
            if self._run.elapsed() > deadline or self._run.stopping() is not None:
                self.deterministic = False
                return True
            return False

        return is_over

    def is_too_large_for_cpsat(self) -> bool:
        """Return whether there is a plan, and the model to improve it has too many breaks."""
        if self.plan is None or self.is_closed():
            return False
        project = self._project
        horizon = project.horizon if project.minimises_tardiness else self._upper_bound
        return count_breaks(project, horizon) > _MAX_BREAKS

    def apply_prices(self, prices: PricesProof, *, includes_lags: bool = False) -> Answer | None:
        """Take a bound and mode costs from the prices; return an answer if no plan can exist."""
        priced = Priced(self._project, prices)
        makespan_bound = priced.value()
        if makespan_bound > self._project.horizon:
            return Answer(certificate=ExcludedCertificate(proof=prices), infeasible=True)

        # Prices of resources alone favour slow modes, so they must not give a long critical path.
        cost = priced.cost.astype(float)
        if cost.any():
            if includes_lags or path_of_cheapest(self._project, cost) < 1.25 * makespan_bound:
                self._mode_cost = cost

        if not self._project.minimises_tardiness:
            self._offer_proof(makespan_bound, prices)
        return None

    def sample(self, samples: int, share: float) -> None:
        """Generate schedules that prefer cheap modes."""
        rng = self._run.rng("samples")
        for plan in improving(self._project, self._mode_cost, rng, samples, self.stop_after(share)):
            self._offer_plan("schedules", plan)
            if self.is_closed():
                return

    def can_breed(self) -> bool:
        """Return whether there is a plan, and it is short enough for the genetic algorithm."""
        return self.plan is not None and genetic.fits(self._project, self.plan)

    def breed(self, generations: int, share: float) -> None:
        """Improve the plan by a genetic algorithm that starts near the relaxation's solution."""
        if self.plan is None or self.is_closed() or self._run.stopping() is not None:
            return
        project = self._project
        started_at = self._run.elapsed()
        seconds = max(self._seconds(share), 1e-9)

        guide = self._guide
        if guide is None:
            is_chosen = np.bincount(project.chosen(self.plan), minlength=len(project.owner))
            guide = Guide(is_chosen.astype(float), self.plan.start.astype(float))
        population = genetic.Population(project, self.plan, guide, self._run.rng("breeding"))

        # Progress goes from 0 to 1 with the generations, or with the clock if that is faster.
        for share_of_generations in np.linspace(0, 1, generations + 1)[1:].tolist():
            share_of_time = (self._run.elapsed() - started_at) / seconds
            if share_of_time > share_of_generations:
                self.deterministic = False
            if share_of_time >= 1 or self.is_closed() or self._run.stopping() is not None:
                return

            progress = max(share_of_generations, share_of_time)
            plan = population.breed(progress, self._upper_bound)
            if plan is not None:
                self._offer_plan("genetic search", plan)
            if progress > _BREEDING_TRIAL and not population.has_feasible_child:
                return

    def find_first_plan(self) -> None:
        """If there is no plan, let CP-SAT try doubling horizons: the full horizon is slow."""
        project = self._project
        makespan_bound, _ = best_bound(project.anchored, 0)
        horizon = 2 * makespan_bound + 1
        if not project.minimises_tardiness:
            horizon = max(horizon, 2 * self.lower_bound)

        options = {**_SINGLE_WORKER, "stop_after_first_solution": True}
        while self.plan is None and horizon < project.horizon:
            self.run_cpsat(share=0.3, options=options, horizon=horizon)
            horizon *= 2

    def run_cpsat(self, share: float, options: dict[str, Any], horizon: int | None = None) -> None:
        """Run CP-SAT from the best plan, optionally only among plans that end by `horizon`."""
        if self.is_closed() or self._run.stopping() is not None:
            return

        # CP-SAT stops a little before its time limit, so coming near the limit counts as a timeout.
        is_near_limit = self.stop_after(0.9 * share)
        max_objective = min(self._upper_bound, self._project.worst)
        stop_building = self.stop_after(1.0)
        try:
            model = MultiModeModel(
                self._project, self.lower_bound, max_objective, self.plan, stop_building, horizon
            )
        except TimeoutError:
            return

        outcome = solve_cpsat(
            model.model,
            run=self._run,
            on_solution=lambda values, *_: self._offer_plan(_SOLVER, model.plan(values)),
            options={**options, "max_time_in_seconds": self._seconds(share)},
        )
        self.backends = outcome.backends
        if options["num_workers"] != 1 or is_near_limit():
            self.deterministic = False
        if outcome.values is not None:
            self._offer_plan(_SOLVER, left_shifted(self._project, model.plan(outcome.values)))

        # A shortened horizon excludes plans, so the solver's bound is not valid for the project.
        if horizon is not None:
            return
        if outcome.status is Status.INFEASIBLE and self.plan is None:
            self.lower_bound = self._upper_bound
        elif outcome.bound is not None:
            self.lower_bound = max(self.lower_bound, math.ceil(outcome.bound))

    def grow_trees(self, prices: PricesProof, share: float, work: int = _TREE_WORK) -> None:
        """Raise the verified bound by branch and bound."""
        if self.plan is None:
            return
        project = self._project
        is_over = self.stop_after(share)
        if project.minimises_tardiness:
            assert isinstance(self._proof, TardinessProof)
            known = self._verified_bound, self._proof
            for proved in multipliers.by_trees(project, known, self._upper_bound, work, is_over):
                self._offer_proof(*proved)
            return

        trees = Trees(project, prices, is_over)
        for proof in trees.improved_bounds(
            self._verified_bound, self._upper_bound, work, is_likely_optimal=self.is_closed()
        ):
            self._offer_proof(proof.horizon + 1, proof)

        # Also try the slower bounds of the single-mode project with the shortest durations.
        if self._verified_bound < self._upper_bound and not is_over():
            self._offer_proof(*best_bound(project.anchored, self._upper_bound))

    def relax(self, share: float) -> None:
        """Raise the verified bound by Lagrangian relaxation, unless that has been tried."""
        project = self._project
        is_over = self.stop_after(share)
        was_tried = self._guide is not None
        if self.plan is None or was_tried or self._verified_bound >= self._upper_bound:
            return

        if project.minimises_tardiness:
            end = project.ends(self.plan)
            proved, self._guide = multipliers.lagrangian(project, end, _SUBGRADIENT_STEPS, is_over)
            self._offer_proof(*proved)
        elif self._upper_bound >= _MIN_LAGRANGIAN_RATIO * self._verified_bound:
            for proof, guide in multipliers.overruns(
                project, self._verified_bound, self._upper_bound, _SUBGRADIENT_STEPS, is_over
            ):
                # An ascent that was cut short gives a poor guide.
                if self._guide is None or not is_over():
                    self._guide = guide
                if proof is not None:
                    self._offer_proof(proof.horizon + 1, proof)

    def answer(self) -> Answer:
        """Return the plan and the bounds, and why the search ended if it is not optimal."""
        answer = replace(
            self._verified_answer(), deterministic=self.deterministic, backends=self.backends
        )
        bound = self.lower_bound
        if bound > self._verified_bound:
            if self._project.minimises_tardiness:
                note = f"{_SOLVER} reports that no plan has a weighted tardiness below {bound}."
            else:
                note = f"{_SOLVER} reports that no plan is shorter than {bound} periods."
            answer = replace(answer, solver_bound=float(bound), solver=_SOLVER, notes=(note,))
        if self.is_closed():
            return replace(answer, stopped_by="gap" if bound < self._upper_bound else None)

        # The run may not know why CP-SAT ended: it stops a little early, and catches Ctrl-C itself.
        if self._run.budget.time_limit is None:
            return replace(answer, stopped_by="interrupt")
        return replace(answer, stopped_by=self._run.stopping() or "time")

    def _seconds(self, share: float) -> float:
        """Return the seconds for a step with this share of the remaining time."""
        remaining = self._run.remaining()
        if remaining is None:
            remaining = math.inf
        if share < 1:
            remaining = min(remaining, _MAX_SHARED_SECONDS)
        return share * remaining

    def _offer_plan(self, phase: str, plan: RcpspPlan) -> None:
        """Keep and report a plan unless it is worse than the best."""
        value = self._project.value(self._project.ends(plan))
        if value <= self._upper_bound:
            self.plan, self._upper_bound = plan, value
            self._run.report(phase, answer=self._verified_answer(), bound=float(self.lower_bound))

    def _offer_proof(self, bound: int, proof: Proof) -> None:
        """Keep and report a proof if it improves the verified bound."""
        if bound > self._verified_bound:
            self._verified_bound, self._proof = bound, proof
            self.lower_bound = max(self.lower_bound, bound)
            self._run.report(
                "bounds", answer=self._verified_answer(), bound=float(self.lower_bound)
            )

    def _verified_answer(self) -> Answer:
        return Answer(
            plan=self.plan,
            objective=None if self.plan is None else float(self._upper_bound),
            certificate=BoundsCertificate(value=float(self._verified_bound), proof=self._proof),
        )
