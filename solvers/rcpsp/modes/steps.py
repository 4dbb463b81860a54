"""The state of the search for projects with modes, and the steps that improve it.

The state is the best plan and two lower bounds. The *verified* bound has a proof that can be
checked without a solver. CP-SAT may report a higher one, which has none.

Plans come from sampling, a genetic algorithm and CP-SAT. Verified bounds come from *prices* (the
duals of a linear relaxation), Lagrangian relaxation and branch-and-bound trees. If any plan exists,
some optimal one ends by `project.horizon`, with an objective of at most `project.max_objective`.

A step takes a `share` of the remaining time.
"""

import math
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.rcpsp.bounds import best_bound, quick_bound
from planner.models.rcpsp.certificate import (
    BoundsCertificate,
    ExcludedCertificate,
    PricesProof,
    Proof,
    TardinessProof,
)
from planner.models.rcpsp.plan import ModesPlan, RcpspPlan, SchedulePlan
from planner.models.rcpsp.prices import Priced
from planner.models.rcpsp.project import Project
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.cpsat import solve_cpsat
from planner.solvers.engines.outcome import Status
from planner.solvers.rcpsp.modes import genetic, multipliers
from planner.solvers.rcpsp.modes.generation import improving, left_shifted, path_of_cheapest
from planner.solvers.rcpsp.modes.model import MultiModeModel, count_breaks
from planner.solvers.rcpsp.modes.multipliers import Guide
from planner.solvers.rcpsp.modes.proofs import Trees

SOLVER = "CP-SAT"
_MAX_BREAKS = 2_000_000
"""Breaks, summed over the modes, above which CP-SAT is skipped if there is a plan."""
TREE_WORK = 40_000_000
"""The default effort for branch-and-bound trees, in table cells: about half a second."""
_SUBGRADIENT_STEPS = 400
_MIN_LAGRANGIAN_RATIO = 1.05
"""Ratio of makespan to verified bound from which Lagrangian relaxation is worth its time."""
_BREEDING_TRIAL = 0.3
"""Progress at which the genetic algorithm ends if no child has been feasible."""
_MAX_SHARED_SECONDS = 120
"""A step with a share below 1 takes that share of at most this time, even without a time limit."""
SINGLE_WORKER = {
    "num_workers": 1,
    "max_number_of_conflicts": 30_000,
    # Linear relaxations of cumulative resources are weak and cost most of the time.
    "linearization_level": 0,
    "cp_model_probing_level": 0,
    "symmetry_level": 0,
    "max_presolve_iterations": 1,
}
"""One worker that learns from conflicts; it closes most projects sooner than a full presolve."""


class Search:
    """The best plan and bounds so far, and the steps that improve them."""

    def __init__(self, project: Project, run: Run) -> None:
        self._project = project
        self._run = run
        self.plan: RcpspPlan | None = None
        self._upper_bound = project.max_objective + 1
        """The objective of `plan`; until there is one, more than any optimum can be."""

        self._proof: Proof
        if project.minimises_tardiness:
            self._verified_bound, self._proof = multipliers.without_resources(project)
        else:
            self._verified_bound, self._proof = quick_bound(project.anchored)
        self.lower_bound = self._verified_bound
        """The better of the verified bound and the bound that CP-SAT reports."""

        self._mode_cost: FloatArray = project.duration.astype(float)
        """By mode, the cost by which sampling prefers it; the duration until there are prices."""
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
        """Take a bound and mode costs from the prices; return an answer if no plan can exist.

        `includes_lags` says that the prices cover the precedences and lags, not only resources.
        """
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
        if guide is None:  # Without a solved relaxation, start near the best plan.
            is_chosen = np.bincount(project.chosen(self.plan), minlength=project.total_modes)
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
        makespan_bound, _ = quick_bound(project.anchored)
        horizon = 2 * makespan_bound + 1
        if not project.minimises_tardiness:
            horizon = max(horizon, 2 * self.lower_bound)

        options = {**SINGLE_WORKER, "stop_after_first_solution": True}
        while self.plan is None and horizon < project.horizon:
            self.run_cpsat(share=0.3, options=options, horizon=horizon)
            horizon *= 2

    def run_cpsat(self, share: float, options: dict[str, Any], horizon: int | None = None) -> None:
        """Run CP-SAT from the best plan, optionally only among plans that end by `horizon`."""
        if self.is_closed() or self._run.stopping() is not None:
            return

        # CP-SAT stops a little before its time limit, so coming near the limit counts as a timeout.
        is_near_limit = self.stop_after(0.9 * share)
        max_objective = min(self._upper_bound, self._project.max_objective)
        stop_building = self.stop_after(1.0)
        try:
            model = MultiModeModel(
                self._project,
                min_objective=self.lower_bound,
                max_objective=max_objective,
                hint=self.plan,
                stop=stop_building,
                horizon=horizon,
            )
        except TimeoutError:
            return

        outcome = solve_cpsat(
            model.model,
            run=self._run,
            on_solution=lambda values, *_: self._offer_plan(SOLVER, model.plan(values)),
            options={**options, "max_time_in_seconds": self._seconds(share)},
        )
        self.backends = outcome.backends
        if options["num_workers"] != 1 or is_near_limit():
            self.deterministic = False
        if outcome.values is not None:
            self._offer_plan(SOLVER, left_shifted(self._project, model.plan(outcome.values)))

        # A shortened horizon excludes plans, so the solver's bound is not valid for the project.
        if horizon is not None:
            return
        if outcome.status is Status.INFEASIBLE and self.plan is None:
            self.lower_bound = self._upper_bound
        elif outcome.bound is not None:
            self.lower_bound = max(self.lower_bound, math.ceil(outcome.bound))

    def grow_trees(self, prices: PricesProof, share: float, work: int = TREE_WORK) -> None:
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
            self._offer_proof(proof.horizon + 1, proof)  # No plan ends by the proof's horizon.

        # Also try the slower bounds of the single-mode project with the shortest durations.
        if self._verified_bound < self._upper_bound and not is_over():
            self._offer_proof(*best_bound(project.anchored, self._upper_bound))

    def solve_lagrangian(self, share: float) -> None:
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
                note = f"{SOLVER} reports that no plan has a weighted tardiness below {bound}."
            else:
                note = f"{SOLVER} reports that no plan is shorter than {bound} periods."
            answer = replace(answer, solver_bound=float(bound), solver=SOLVER, notes=(note,))
        if self.is_closed():
            return replace(answer, stopped_by="gap" if bound < self._upper_bound else None)

        # The run may not know why CP-SAT ended, since that stops a little before its limit.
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
        value = self._project.objective(self._project.ends(plan))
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
