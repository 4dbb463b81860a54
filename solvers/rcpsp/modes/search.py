"""Modes, budgets, breaks or tardiness: prices, sampled and bred schedules, CP-SAT, trees.

What only CP-SAT proves is its word, unless a tree of cases proves it again.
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
from planner.solvers.rcpsp.modes.model import MultiModeModel, breaks_met
from planner.solvers.rcpsp.modes.multipliers import Guide
from planner.solvers.rcpsp.modes.proofs import Trees, best_prices, resource_prices
from planner.solvers.rcpsp.modes.serial import closes_cycle
from planner.solvers.resources import cores

_NAME = "CP-SAT"
_TREES = 40_000_000
"""Work on trees, in `tree.effort`: about half a second."""
_STEPS = 400
"""Subgradient steps for one set of multipliers."""
_WIDE = 1.05
"""Ratio of makespan and verified bound from which multipliers for every period are sought."""
_SMALL = 15
"""Activities up to which a short tree is tried first; it saves loading the solvers."""
_MEDIUM = 50
"""Activities up to which one CP-SAT worker often closes a project."""
_LARGE = 400
"""Activities above which prices of resources come first, and schedules before CP-SAT."""
_BREAKS = 2_000_000
"""The most `breaks_met` that CP-SAT is given where there is a plan; they grow with n squared."""
_LAST_SAMPLES = 30
"""Schedules that end a run without CP-SAT and without a time limit."""
_FIRST_SAMPLES = 30
"""Schedules before breeding, where there are maximum lags."""
_TRIAL = 0.3
"""Progress at which breeding ends if no child has been feasible."""
_SINGLE = {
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
    """Report a schedule of quick modes; return what needs no solver."""
    if (none := excluded(instance.project)) is not None:
        return none
    project, search = instance.project, _Search(instance.project, run)
    is_small = len(project.first) <= _SMALL
    if len(project.first) > _LARGE and (none := search.price(resource_prices(project))) is not None:
        return none
    search.sample(5 if is_small else 1, 1.0)
    if is_small:
        search.certify(no_prices(project), 0.2, _TREES // 40)
    run.previous = search.plan
    # A bound above every plan also closes the search; `solve` turns it into a proof.
    return search.answer() if search.plan is not None and search.is_closed() else None


def solve(instance: Rcpsp, run: Run) -> Answer:
    """Return the best schedule and the strongest proof of its objective."""
    project = instance.project
    if (none := excluded(project)) is not None:
        return none
    search, left = _Search(project, run), run.remaining()
    is_large = len(project.first) > _LARGE
    if is_large and (none := search.price(resource_prices(project))) is not None:
        return none
    part = run.part(1 / 3)
    prices = best_prices(project, project.horizon, part)
    search.deterministic = part.stopping() is None
    if (none := search.price(prices, knows_paths=True)) is not None:
        return none
    search.sample(3, 1.0 if is_large else 0.5)
    if search.outgrows_solver():
        search.sample(_LAST_SAMPLES if left is None else sys.maxsize, 1.0)
        note = f"The modes overlap too many breaks for {_NAME}; schedules were only sampled."
        answer = replace(search.answer(), notes=(note,))
        return answer if search.is_closed() else replace(answer, stopped_by=run.stopping())
    if search.plan is None and (none := _part_without_plan(instance, search.until(0.3))):
        return none
    _alternate(search, project, prices, run.budget.workers)
    if search.floor > project.worst:
        proof = Trees(project, prices, search.until(0.4)).refute(project.horizon, _TREES)
        if proof is None:
            return Answer(infeasible=True, solver=_NAME, backends=search.backends)
        return Answer(certificate=ExcludedCertificate(proof=proof), infeasible=True)
    if search.is_closed():
        if project.minimises_tardiness:
            search.relax(0.2)
        search.certify(prices, 0.4)
        search.relax(0.1)
    return search.answer()


def _alternate(
    search: "_Search", project: Project, prices: PricesProof, workers: int | None
) -> None:
    """While a gap remains, run one CP-SAT worker, multipliers, breeding, trees, all workers."""
    count = len(project.first)
    search.find_first()
    if count <= _LARGE or search.plan is None:
        search.improve(0.25 if count <= _MEDIUM else 0.1, **_SINGLE)
    if search.is_closed():
        return
    # The larger the project, the less CP-SAT gains in the same time, for plan and bound alike.
    size = min(1.0, count / (2 * _MEDIUM))
    if search.can_breed():
        if closes_cycle(project).any():
            # Sampling repairs maximum lags at once; breeding needs tens of generations for it.
            search.sample(_FIRST_SAMPLES, 0.15 * size)
        search.relax(0.3)
        search.breed(count**2 // 10, min(0.85, 1.25 * size))
    else:
        search.sample(10 * count, max(0.2, 0.4 * size))
        search.relax(0.3 * size)
    search.certify(prices, 0.25 if project.minimises_tardiness else 0.06)
    workers = workers or min(8, max(2, cores()))
    few: dict[str, Any] = (
        {"subsolvers": ["no_lp"], "linearization_level": 0} if workers <= 2 else {}
    )
    search.improve(1.0, horizon=None, num_workers=workers, **few)


def excluded(project: Project) -> Answer | None:
    """Return the answer where lags, time windows or one activity exclude every plan."""
    for activity in np.flatnonzero(~project.most(project.usable)).tolist():
        resource = int(np.argmax(project.held[project.first[activity]] > project.capacity))
        certificate = DemandCertificate(activity=activity, resource=resource)
        return Answer(certificate=certificate, infeasible=True)
    return impossible(project.anchored)


def _part_without_plan(instance: Rcpsp, stop: Callable[[], bool]) -> Answer | None:
    """Return the answer where a small cycle structure has no plan; its horizon is short."""
    count = len(instance.activities)
    for structure in sorted(structures(instance.view), key=len):
        members = structure[structure < count]  # Without the origin of time windows.
        if len(structure) > 1 and len(members) <= min(_SMALL, count - 1) and not stop():
            certificate = _refuted_part(instance, members, _TREES // 4, stop)
            if certificate is not None:
                return Answer(certificate=_reduced(instance, certificate, stop), infeasible=True)
    return None


def _refuted_part(
    instance: Rcpsp, members: IntArray, work: int, stop: Callable[[], bool]
) -> PartCertificate | None:
    part = instance.part(members.tolist())
    proof = Trees(part, no_prices(part), stop).refute(part.horizon, work)
    return None if proof is None else PartCertificate(members=members, proof=proof)


def _reduced(instance: Rcpsp, known: PartCertificate, stop: Callable[[], bool]) -> PartCertificate:
    """Drop the activities that a proof can do without: all deadlines share one structure."""
    for member in known.members.tolist():
        others = known.members[known.members != member]
        if len(others) and not stop():
            known = _refuted_part(instance, others, _TREES // 40, stop) or known
    return known


class _Search:
    """The best plan and bounds so far; each step takes a `share` of the time that remains."""

    def __init__(self, project: Project, run: Run) -> None:
        self._project, self._run = project, run
        self.plan: RcpspPlan | None = None
        self._proved: tuple[int, Proof] = (
            multipliers.without_resources(project)
            if project.minimises_tardiness
            else best_bound(project.anchored, 0)
        )
        self.floor, self._ceiling = self._proved[0], project.worst + 1
        self._cost: FloatArray = project.duration.astype(float)
        self._guide: Guide | None = None
        self.deterministic = True
        self.backends: dict[str, str] = {}
        if isinstance(run.previous, SchedulePlan | ModesPlan):
            self._take("schedules", run.previous)

    def is_closed(self) -> bool:
        """Return whether the gap that was asked for is reached, or there is no plan."""
        gap = 0 if self.plan is None else self._run.budget.gap
        return self.floor * (1 + gap) >= self._ceiling

    def until(self, share: float) -> Callable[[], bool]:
        """Return what says whether a step is over."""
        end = self._run.elapsed() + self._seconds(share)

        def is_over() -> bool:
            cuts = self._run.elapsed() > end or self._run.stopping() is not None
            self.deterministic &= not cuts
            return cuts

        return is_over

    def outgrows_solver(self) -> bool:
        """Return whether there is a plan, and the program to improve it would be too large."""
        if self.plan is None or self.is_closed():
            return False
        project = self._project
        horizon = project.horizon if project.minimises_tardiness else self._ceiling
        return breaks_met(project, horizon) > _BREAKS

    def price(self, prices: PricesProof, *, knows_paths: bool = False) -> Answer | None:
        """Take the bound and the costs of modes from prices; answer if they exclude every plan.

        Prices of resources alone do not set the costs where their slow modes make a long path.
        """
        priced = Priced(self._project, prices)
        if (value := priced.value()) > self._project.horizon:
            return Answer(certificate=ExcludedCertificate(proof=prices), infeasible=True)
        cost = priced.cost.astype(float)
        if cost.any() and (knows_paths or path_of_cheapest(self._project, cost) < 1.25 * value):
            self._cost = cost
        if not self._project.minimises_tardiness:
            self.prove(value, prices)
        return None

    def sample(self, samples: int, share: float) -> None:
        """Generate schedules that prefer cheap modes."""
        rng, is_over = self._run.rng("samples"), self.until(share)
        for plan in improving(self._project, self._cost, rng, samples, is_over):
            self._take("schedules", plan)
            if self.is_closed():
                return

    def can_breed(self) -> bool:
        """Return whether there is a plan that the genetic search can improve."""
        return self.plan is not None and genetic.fits(self._project, self.plan)

    def breed(self, generations: int, share: float) -> None:
        """Improve the plan by a genetic search that starts near the relaxation's solution."""
        if self.plan is None or self.is_closed() or self._run.stopping() is not None:
            return
        project = self._project
        begun = self._run.elapsed()
        seconds = max(self._seconds(share), 1e-9)
        is_chosen = np.bincount(project.chosen(self.plan), minlength=len(project.owner))
        guide = self._guide or Guide(is_chosen.astype(float), self.plan.start.astype(float))
        population = genetic.Population(project, self.plan, guide, self._run.rng("breeding"))
        for progress in np.linspace(0, 1, generations + 1)[1:].tolist():
            spent = (self._run.elapsed() - begun) / seconds
            self.deterministic &= spent <= progress
            if spent >= 1 or self.is_closed() or self._run.stopping() is not None:
                return
            if (plan := population.breed(max(progress, spent), self._ceiling)) is not None:
                self._take("genetic search", plan)
            if max(progress, spent) > _TRIAL and not population.has_feasible_child:
                return

    def find_first(self) -> None:
        """Without a plan, let CP-SAT try short horizons: the one that always suffices is slow."""
        project = self._project
        horizon = 2 * best_bound(project.anchored, 0)[0] + 1
        horizon = max(horizon, 0 if project.minimises_tardiness else 2 * self.floor)
        while self.plan is None and horizon < project.horizon:
            self.improve(0.3, horizon, **_SINGLE, stop_after_first_solution=True)
            horizon *= 2

    def improve(self, share: float, horizon: int | None = None, **options: Any) -> None:
        """Let CP-SAT go on from the best plan; with a `horizon`, only to find a plan within it."""
        if self.is_closed() or self._run.stopping() is not None:
            return
        is_over, latest = self.until(0.9 * share), min(self._ceiling, self._project.worst)
        try:
            built = MultiModeModel(
                self._project, self.floor, latest, self.plan, self.until(1.0), horizon
            )
        except TimeoutError:
            return
        outcome = solve_cpsat(
            built.model,
            run=self._run,
            on_solution=lambda values, *_: self._take(_NAME, built.plan(values)),
            options={**options, "max_time_in_seconds": self._seconds(share)},
        )
        self.backends = outcome.backends
        self.deterministic &= options["num_workers"] == 1 and not is_over()
        if outcome.values is not None:
            self._take(_NAME, left_shifted(self._project, built.plan(outcome.values)))
        if horizon is not None:
            return
        if outcome.status is Status.INFEASIBLE and self.plan is None:
            self.floor = self._ceiling
        elif outcome.bound is not None:
            self.floor = max(self.floor, math.ceil(outcome.bound))

    def certify(self, prices: PricesProof, share: float, work: int = _TREES) -> None:
        """Raise the bound that is checked without a solver."""
        if self.plan is None:
            return
        is_over = self.until(share)
        if self._project.minimises_tardiness:
            value, known = self._proved
            assert isinstance(known, TardinessProof)
            for proved in multipliers.by_trees(
                self._project, (value, known), self._ceiling, work, is_over
            ):
                self.prove(*proved)
            return
        trees = Trees(self._project, prices, is_over)
        for proof in trees.raised(self._proved[0], self._ceiling, work, self.is_closed()):
            self.prove(proof.horizon + 1, proof)
        if self._proved[0] < self._ceiling and not is_over():
            self.prove(*best_bound(self._project.anchored, self._ceiling))

    def relax(self, share: float) -> None:
        """Raise the bound by multipliers for every period, unless that has been tried."""
        project, floor, is_over = self._project, self._proved[0], self.until(share)
        if self.plan is None or self._guide is not None or floor >= self._ceiling:
            return
        if project.minimises_tardiness:
            end = project.ends(self.plan)
            proved, self._guide = multipliers.lagrangian(project, end, _STEPS, is_over)
            self.prove(*proved)
        elif self._ceiling >= _WIDE * floor:
            for proof, guide in multipliers.overruns(
                project, floor, self._ceiling, _STEPS, is_over
            ):
                # An ascent that was cut short has a poor schedule.
                if self._guide is None or not is_over():
                    self._guide = guide
                if proof is not None:
                    self.prove(proof.horizon + 1, proof)

    def prove(self, value: int, proof: Proof) -> None:
        """Keep a proof if it is the strongest."""
        if value > self._proved[0]:
            self._proved, self.floor = (value, proof), max(self.floor, value)
            self._run.report("bounds", answer=self._found(), bound=float(self.floor))

    def answer(self) -> Answer:
        """Return what all steps together found."""
        answer = replace(self._found(), deterministic=self.deterministic, backends=self.backends)
        if self.floor > self._proved[0]:
            says = f"{_NAME} reports that no plan is shorter than {self.floor} periods."
            if self._project.minimises_tardiness:
                says = f"{_NAME} reports that no plan has a weighted tardiness below {self.floor}."
            answer = replace(answer, solver_bound=float(self.floor), solver=_NAME, notes=(says,))
        if self.is_closed():
            return replace(answer, stopped_by="gap" if self.floor < self._ceiling else None)
        # CP-SAT leaves off a little before a limit, and catches Ctrl-C itself.
        if self._run.budget.time_limit is None:
            return replace(answer, stopped_by="interrupt")
        return replace(answer, stopped_by=self._run.stopping() or "time")

    def _seconds(self, share: float) -> float:
        """Return a share of what remains; before the last step, of two minutes at most."""
        left = self._run.remaining()
        return share * min(math.inf if left is None else left, 120 if share < 1 else math.inf)

    def _take(self, phase: str, plan: RcpspPlan) -> None:
        value = self._project.value(self._project.ends(plan))
        if value <= self._ceiling:
            self.plan, self._ceiling = plan, value
            self._run.report(phase, answer=self._found(), bound=float(self.floor))

    def _found(self) -> Answer:
        return Answer(
            plan=self.plan,
            objective=None if self.plan is None else float(self._ceiling),
            certificate=BoundsCertificate(value=float(self._proved[0]), proof=self._proved[1]),
        )
