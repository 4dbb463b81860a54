"""The policy of `auto`: further methods run while a gap and time remain, and the best is kept."""

import pkgutil
import time
from collections.abc import Callable, Sequence
from dataclasses import replace

from planner.api.interrupts import held
from planner.api.previous import Previous
from planner.api.request import Request
from planner.api.running import VERIFICATION_SHARE, Finished
from planner.api.stages import Stage, best_of, sign_of, weakness
from planner.models.base.artefacts import Plan
from planner.models.base.errors import BackendError, CapabilityError
from planner.models.base.instance import Instance
from planner.results.assessment import CLOSED, relative_gap
from planner.results.recompute import Findings, check_answer
from planner.results.shown import percent
from planner.solvers.contract import Answer, Budget, Method, Progress, Run, StopReason, TracePoint

CUTOFF = 60.0
"""Seconds after which `auto` without a time limit stops its first method, once there is a plan."""
FURTHER = 10.0
"""Seconds that each further method gets without a time limit."""
FIRST_SHARE = 0.5
"""Share of the time left that a method may take when others wait behind it."""
SHORTEST = 0.5
"""Seconds that must be left to start a further method; its worker takes about as long to start."""
OVERTIME = 1.05
"""Share of the time limit at which verification ends; the whole command has 1.1 and a second."""

Runner = Callable[..., Finished]


def followers(methods: Sequence[Method], first: Method, instance: Instance) -> list[Method]:
    """Return the methods with which `auto` continues after `first`, in order."""
    return [
        method
        for method in methods
        # Asking whether a method refuses may take a second, so only candidates are asked.
        if method.follows is not None
        and method.name != first.name
        and method.refuses(instance) is None
        and method.follows(instance)
    ]


def _better_plan(before: Stage, after: Stage) -> str:
    """Return `a plan 3.1 % better`, or less where the gain cannot be given as a share."""
    if before.feasible is None or after.feasible is None:
        return "a plan"
    gain = relative_gap(after.feasible.objective.value, before.feasible.objective.value)
    if gain is None or gain <= CLOSED:
        return "a better plan"
    return f"a plan {percent(gain)} better" if gain < 1 else f"a plan {1 + gain:.1f}x better"


class Stages:
    """Runs methods one after the other on one clock, and verifies each answer.

    `start` is when the request began, by `time.perf_counter`. `is_automatic` bounds the effort
    where the request has no limit of its own.
    """

    def __init__(
        self,
        instance: Instance,
        asked: Request,
        previous: Previous | None,
        *,
        start: float,
        runner: Runner,
        is_automatic: bool,
    ) -> None:
        self._instance = instance
        self._asked = asked
        self._previous = previous
        self._runner, self._is_automatic = runner, is_automatic
        budget = asked.budget
        has_own_cutoff = budget.cutoff is not None and not budget.is_safeguard
        self._has_default = is_automatic and budget.time_limit is None and not has_own_cutoff
        self._whole = Run(budget, listener=asked.progress, elapsed=time.perf_counter() - start)
        self._done: list[Stage] = []
        self._notes: list[str] = []
        self._failures: list[str] = []
        self._sign = 1
        """1 for minimising and -1 for maximising."""

    def run(self, first: Method, further: Sequence[Method]) -> Stage:
        """Run the first method, then the others until the gap is closed or the time is used.

        Only errors of the first method are raised: later ones have its answer to fall back on.
        """
        old = self._previous
        warm = old.plan if old is not None and (old.holds or first.replans) else None
        self._run(first, warm, shares=bool(further))
        try:
            stopped_by = self._continue(further)
        except KeyboardInterrupt:
            stopped_by = "interrupt"
        with held() as presses:
            best = self._merged(stopped_by)
        if presses:
            return replace(best, answer=replace(best.answer, stopped_by="interrupt"))
        return best

    def _continue(self, further: Sequence[Method]) -> StopReason | None:
        """Run further methods; return `time` where there was none left for one that was due."""
        for method in further:
            if self._is_final():
                return None
            if self._is_late():
                return "time"
            self._follow(method, shares=method is not further[-1])
        # Time that the others did not use goes back to a method that had to make way for them.
        earlier = [each for each in self._done if further and each.method.name != further[-1].name]
        cut = [each.method for each in earlier if each.stopped_by == "time"]
        has_limit = self._whole.remaining() is not None
        if cut and has_limit and not (self._is_late() or self._is_final()):
            # With the same seed it would repeat its search.
            self._follow(cut[0], shares=False, seed=self._asked.seed + 1)
        return None

    def _follow(self, method: Method, *, shares: bool, seed: int | None = None) -> None:
        """Run a method from the best plan so far, and note what it gained."""
        tolerance = self._asked.tolerance
        before = self._best()
        warm = None
        if before.feasible is not None:
            warm = before.answer.plan
            answer = replace(before.answer, objective=before.feasible.objective.value)
            self._whole.report(method.name, answer=answer, bound=before.figures(tolerance).bound)
        try:
            self._run(method, warm, shares=shares, seed=seed)
        except (BackendError, CapabilityError) as error:
            self._notes.append(f"auto could not continue with `{method.name}`: {error}")
            if isinstance(error, BackendError):
                cause = str(error).strip().rpartition("\n")[2]
                self._failures.append(f"The method `{method.name}` failed: {cause}")
            return
        after = self._best()
        old, new = (weakness(each.figures(tolerance), self._sign) for each in (before, after))
        gain = "a better bound" if new < old else "nothing better"
        if after.answer.infeasible:
            gain = "that there is no plan"
        elif after.beats(before):
            gain = _better_plan(before, after)
        if self._done[-1].stopped_by == "interrupt":
            gain += " before it was interrupted"
        step = "continued with" if seed is None else "gave the time left to a new run of"
        self._notes.append(f"auto {step} `{method.name}`, which found {gain}.")

    def _run(
        self, method: Method, warm: Plan | None, *, shares: bool, seed: int | None = None
    ) -> None:
        """Run and verify one method; if it `shares`, it leaves time for those behind it."""
        asked, whole = self._asked, self._whole
        budget, left = asked.budget, whole.remaining()
        if left is not None and budget.time_limit is not None:
            spared = 0.0
            if self._done and warm is not None:
                if self._best().answer.certificate is not None:
                    method = replace(method, opening=None)  # Its first plan and bound are known.
                # The time that a verification takes is known by now.
                spared = min(self._done[-1].verifying, VERIFICATION_SHARE * left)
            if shares and (1 - FIRST_SHARE) * left >= 2 * SHORTEST:
                spared = (1 - FIRST_SHARE) * left
            budget = replace(budget, time_limit=budget.time_limit - spared)
        elif self._has_default:
            cutoff = whole.elapsed() + (FURTHER if self._done else CUTOFF)
            cutoff = min(cutoff, budget.cutoff or cutoff)
            budget = replace(budget, cutoff=cutoff, is_default_effort=True)
        progress = whole.relay if shares or self._done else asked.progress
        own = replace(
            asked,
            budget=budget,
            seed=asked.seed if seed is None else seed,
            options={key: value for key, value in asked.options.items() if key in method.options},
            progress=self._relay if self._done and warm is not None else progress,
        )
        finished = self._runner(method, self._instance, own, previous=warm, elapsed=whole.elapsed())
        if self._is_automatic and method.tie_break and finished.answer.stopped_by in (None, "gap"):
            tie_break, rest = pkgutil.resolve_name(method.tie_break), whole.part(FIRST_SHARE)
            finished = replace(finished, answer=tie_break(self._instance, finished.answer, rest))
        self._verify(method, finished)

    def _verify(self, method: Method, finished: Finished) -> None:
        limit, began = self._asked.budget.time_limit, self._whole.elapsed()
        rest = Run(Budget(time_limit=None if limit is None else OVERTIME * limit), elapsed=began)
        answer = finished.answer
        self._failures += answer.failures
        # A plan that was found is not lost to a Ctrl-C that comes while it is verified.
        with held(rest.stop) as presses:
            findings = check_answer(self._instance, answer, rest)
            if presses and answer.stopped_by in (None, "time", "gap"):
                answer = replace(answer, stopped_by="interrupt")
            stage = Stage(
                method=method,
                answer=answer,
                findings=findings,
                solving=finished.seconds,
                verifying=rest.elapsed() - began,
                build=finished.build,
            )
            self._done.append(stage)
            self._sign = sign_of(self._instance.problem, self._known())

    def _relay(self, progress: Progress, answer: Answer | None) -> None:
        """Pass on a further method's progress, without plans and bounds that are worse."""
        last = self._whole.trace[-1] if self._whole.trace else TracePoint(elapsed=0.0)
        objective, bound = progress.objective, progress.bound
        if last.objective is not None and objective is not None:
            if self._sign * (objective - last.objective) > 0:
                objective, answer = None, None
        elif last.objective is not None:
            answer = None
        if last.bound is not None and bound is not None and self._sign * (bound - last.bound) < 0:
            bound = None
        self._whole.report(progress.phase, answer=answer, objective=objective, bound=bound)

    def _known(self) -> list[Stage]:
        """Return the stages, and the user's previous plan as one more if it is feasible."""
        done, old = self._done, self._previous
        if old is None or not old.holds:
            return done
        findings = Findings(evaluation=old.evaluation)
        return [*done, replace(done[0], answer=Answer(plan=old.plan), findings=findings)]

    def _best(self) -> Stage:
        return best_of(self._known(), self._sign, self._asked.tolerance)

    def _is_final(self) -> bool:
        """Return whether nothing is left to gain, the user wants to stop, or an answer is wrong."""
        last, best = self._done[-1], self._best()
        figures = best.figures(self._asked.tolerance)
        is_close = figures.gap is not None and figures.gap <= self._asked.tolerance
        is_cut = last.stopped_by in ("interrupt", "memory") or last.findings.stopped_by is not None
        is_wrong = best.is_defective or bool(figures.conflicts)
        if last.answer.is_final and best.feasible is not None:
            return True
        return is_close or figures.status == "infeasible" or is_cut or is_wrong

    def _is_late(self) -> bool:
        return self._whole.part().lacks(SHORTEST)

    def _merged(self, stopped_by: StopReason | None) -> Stage:
        """Return the best of all stages, with their times and with why the search ended."""
        done, tolerance = self._done, self._asked.tolerance
        best = best_of(done, self._sign, tolerance)
        stopped_by = stopped_by or done[-1].stopped_by
        if stopped_by is None and best.figures(tolerance).status not in ("optimal", "infeasible"):
            # A longer limit might have let an earlier method find more.
            stopped_by = next((each.stopped_by for each in done if each.stopped_by), None)
        answer = replace(
            best.answer,
            stopped_by=stopped_by,
            failures=tuple(self._failures),
            deterministic=all(
                each.answer.deterministic and each.answer.stopped_by in (None, "gap")
                for each in done
            ),
            backends={name: at for each in done for name, at in each.answer.backends.items()},
            programs=frozenset(program for each in done for program in each.answer.programs),
            trace=tuple(self._whole.trace) if len(done) > 1 else best.answer.trace,
        )
        notes = list(self._notes)
        if self._has_default and stopped_by == "time":
            notes.append(
                "auto ended at its default effort; a time limit lets it search for longer."
            )
        return replace(
            best,
            answer=answer,
            notes=tuple(notes),
            solving=sum(each.solving for each in done),
            verifying=sum(each.verifying for each in done),
            build=done[0].build,
        )
