"""The policy of `auto`: further methods run while a gap and time remain, and the best is kept.

A stage is one method with the verification of its answer. The plan, the certificate and a solver's
bound may each come from a different stage.
"""

import itertools
import math
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from planner.api.interrupts import held
from planner.api.previous import improves
from planner.api.request import Request
from planner.api.running import Finished
from planner.models.base.artefacts import Plan
from planner.models.base.errors import BackendError, CapabilityError
from planner.models.base.instance import Instance
from planner.results.figures import Figures, weigh
from planner.results.recheck import Findings, recheck
from planner.solvers.contract import Answer, Budget, Method, Run

CUTOFF = 60.0
"""Seconds after which `auto` without a time limit stops its first method, once there is a plan."""
FURTHER = 10.0
"""Seconds that each further method gets without a time limit."""
FIRST_SHARE = 0.5
"""Share of the time left that a method may take when others wait behind it."""
SHORTEST = 0.5
"""Seconds that must be left to start a further method; its worker takes about as long to start."""
OVERTIME = 1.05
"""Share of the time limit at which a re-check is ended; the whole command has 1.1 and a second."""

Runner = Callable[..., Finished]


@dataclass(frozen=True, slots=True, kw_only=True)
class Stage:
    """A verified answer, and the method that found its plan."""

    method: Method
    answer: Answer
    findings: Findings
    solving: float
    """Seconds in methods."""
    verifying: float
    """Seconds in the verification of their answers."""
    build: float | None
    notes: tuple[str, ...] = ()

    def figures(self, tolerance: float) -> Figures:
        """Return the status, bound and gap that a result would have."""
        return weigh(
            self.findings.evaluation,
            self.findings.checked,
            tolerance=tolerance,
            solver_bound=self.answer.solver_bound,
            solver_scope=self.answer.solver_scope,
            claims_infeasible=self.answer.infeasible,
        )


def followers(methods: Sequence[Method], first: Method, instance: Instance) -> list[Method]:
    """Return the methods with which `auto` continues after `first`, in order."""
    return [
        method
        for method in methods
        if method.name != first.name
        and method.refuses(instance) is None
        and method.follows(instance)
    ]


def run_stages(
    methods: Sequence[Method],
    instance: Instance,
    asked: Request,
    *,
    previous: Plan | None,
    start: float,
    runner: Runner,
    is_automatic: bool,
) -> Stage:
    """Run the first method, then the others until the gap is closed or the time is used.

    `start` is when the request began, by `time.perf_counter`. Only errors of the first method are
    raised: later ones have a plan to fall back on.
    """
    limit = asked.budget.time_limit
    # Listeners see one run, whose incumbent never gets worse.
    whole = Run(asked.budget, listener=asked.progress, elapsed=time.perf_counter() - start)
    progress = whole.relay if len(methods) > 1 else asked.progress

    def run(method: Method, warm: Plan | None) -> Stage:
        budget = asked.budget
        if limit is not None and method is not methods[-1]:
            end = whole.elapsed() + FIRST_SHARE * (whole.remaining() or 0.0)
            budget = replace(budget, time_limit=min(end, limit))
        elif limit is None and method is not methods[0]:
            budget = replace(budget, cutoff=whole.elapsed() + FURTHER)
        elif limit is None and is_automatic and budget.cutoff is None:
            budget = replace(budget, cutoff=whole.elapsed() + CUTOFF)
        options = {key: value for key, value in asked.options.items() if key in method.options}
        own = replace(asked, budget=budget, options=options, progress=progress)
        finished = runner(method, instance, own, previous=warm, elapsed=whole.elapsed())
        return _verified(method, instance, finished, limit, whole.elapsed())

    best = run(methods[0], previous)
    for method in methods[1:]:
        figures = best.figures(asked.tolerance)
        left = whole.remaining()
        if _is_final(best, figures, asked.tolerance) or (left is not None and left < SHORTEST):
            break
        whole.report(method.name, answer=best.answer, bound=figures.bound)
        try:
            best = _merged(best, run(method, best.answer.plan or previous), asked.tolerance)
        except (BackendError, CapabilityError) as error:
            note = f"auto could not continue with `{method.name}`: {error}"
            best = replace(best, notes=(*best.notes, note))
        best = replace(best, answer=replace(best.answer, trace=tuple(whole.trace)))
    if is_automatic and limit is None and best.answer.stopped_by == "time":
        note = "auto ended at its default effort; a time limit lets it search for longer."
        best = replace(best, notes=(*best.notes, note))
    return best


def _verified(
    method: Method, instance: Instance, finished: Finished, limit: float | None, elapsed: float
) -> Stage:
    rest = Run(Budget(time_limit=None if limit is None else OVERTIME * limit), elapsed=elapsed)
    answer = finished.answer
    # A plan that was found is not lost to a Ctrl-C that comes while it is verified.
    with held(rest.stop) as presses:
        findings = recheck(instance, answer, rest)
    if presses and findings.stopped_by is None and answer.stopped_by in (None, "time"):
        answer = replace(answer, stopped_by="interrupt")
    return Stage(
        method=method,
        answer=answer,
        findings=findings,
        solving=finished.seconds,
        verifying=rest.elapsed() - elapsed,
        build=finished.build,
    )


def _is_final(stage: Stage, figures: Figures, tolerance: float) -> bool:
    """Return whether nothing is left to gain, the user wants to stop, or the answer is wrong."""
    is_close = figures.gap is not None and figures.gap <= tolerance
    is_cut = stage.answer.stopped_by in ("interrupt", "memory") or stage.findings.stopped_by
    return is_close or figures.status == "infeasible" or bool(is_cut) or _is_defective(stage)


def _is_defective(stage: Stage) -> bool:
    parts = (stage.findings.evaluation, stage.findings.checked)
    return any(part is not None and part.violations for part in parts)


def _merged(old: Stage, new: Stage, tolerance: float) -> Stage:
    """Return the better plan of two stages with the strongest bounds that hold for it."""
    spent = {"solving": old.solving + new.solving, "verifying": old.verifying + new.verifying}
    if _is_defective(new):
        return new  # The audit reports it; a defect is never hidden behind an earlier plan.
    ours = new.findings.evaluation
    theirs = old.findings.evaluation
    is_better = ours is not None and (theirs is None or improves(ours, theirs, 1e-9))
    owner = new if is_better or (theirs is None and new.answer.infeasible) else old
    candidates = [
        _combined(owner, proof, word) for proof, word in itertools.product((old, new), repeat=2)
    ]
    best = min(candidates, key=lambda stage: _weakness(stage.figures(tolerance)))
    is_tighter = _weakness(best.figures(tolerance)) < _weakness(old.figures(tolerance))
    gain = "a better plan" if is_better else "a better bound" if is_tighter else "nothing better"
    answer = replace(
        best.answer,
        stopped_by=new.answer.stopped_by or new.findings.stopped_by,
        deterministic=old.answer.deterministic and new.answer.deterministic,
        backends={**old.answer.backends, **new.answer.backends},
    )
    if answer.stopped_by is None and best.figures(tolerance).status != "optimal":
        answer = replace(answer, stopped_by=old.answer.stopped_by)
    note = f"auto continued with `{new.method.name}`, which found {gain}."
    return replace(best, answer=answer, notes=(*old.notes, note), build=old.build, **spent)


def _combined(owner: Stage, proof: Stage, word: Stage) -> Stage:
    """Return the plan of `owner` with the certificate of `proof` and the solver bound of `word`."""
    if proof.findings.checked is None:
        proof = owner
    answer = replace(
        owner.answer,
        certificate=proof.answer.certificate,
        solver_bound=word.answer.solver_bound,
        solver=word.answer.solver,
        solver_scope=word.answer.solver_scope,
    )
    if owner.answer.infeasible:
        return owner
    findings = replace(owner.findings, checked=proof.findings.checked)
    return replace(owner, answer=answer, findings=findings)


def _weakness(figures: Figures) -> tuple[float, ...]:
    """Order the proofs of one plan: by status, then the verified gap, then a solver's gap."""
    value = figures.objectives[0].value if figures.objectives else None

    def distance(bound: float | None) -> float:
        if bound is None:
            return math.inf
        return 0.0 if value is None else abs(value - bound)

    verified = figures.bound if figures.bound_verified else figures.checked_bound
    claimed = figures.bound if figures.solver_bound is None else figures.solver_bound
    return figures.status not in ("optimal", "infeasible"), distance(verified), distance(claimed)
