"""Replays of rules, numbers of executors and orders of jobs; the best plan is kept."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import permutations
from time import process_time

from planner.models.base.quantities import DURATION
from planner.models.base.readable import counted, readable
from planner.models.job_scheduling.certificate import certify, check_certificate, too_few
from planner.models.job_scheduling.instance import JobScheduling
from planner.models.job_scheduling.plan import RULES, SPARK_RULES, DispatchPlan, Replay, Rule
from planner.solvers.contract import Answer, Run
from planner.solvers.job_scheduling import EFFORT, recheck_seconds

WIDTHS = (3.0, 1.5, 6.0)
"""Of the rule `hold`: narrow jobs suit a long queue, wide ones an empty cluster."""


class Search:
    """`plans` yields what to replay, and reads in `total` and `best` how these did."""

    def __init__(self, instance: JobScheduling, run: Run, rules: Sequence[Rule]) -> None:
        self.instance, self.view, self.run, self.rules = instance, instance.view, run, rules
        if instance.scheduler == "spark":
            self.rules = [rule for rule in rules if rule in SPARK_RULES]
        self.is_sizing = instance.objective == "executors"
        most = instance.executors
        self.least = too_few(instance, most) + 1 if self.is_sizing else most
        self.proof = certify(instance, max(self.least - 1, 1) if self.is_sizing else most)
        self.checked = check_certificate(instance, self.proof)
        self.total: dict[DispatchPlan, int] = {}
        self.best = self._plans(most)[0]
        self.notes: list[str] = []

    def replay(self, plan: DispatchPlan) -> None:
        """Try a plan, and report it if it is the best so far."""
        self.total[plan] = Replay(self.instance, plan).total
        if self.best not in self.total or plan == min(self.best, plan, key=self._merit):
            self.best = plan
            if self.keeps(plan):
                bound = self.checked.bounds[self.instance.objective]
                self.run.report("replay", answer=self.answer(), bound=bound)

    def _merit(self, plan: DispatchPlan) -> tuple[float, int, int]:
        """Of equal plans, prefer the one that Spark can follow."""
        count = plan.executors if self.keeps(plan) else float("inf")
        return count, self.total[plan], [*RULES, "hold", "order"].index(plan.rule)

    def keeps(self, plan: DispatchPlan) -> bool:
        """Return whether a plan that was tried keeps the limit."""
        return self.total[plan] <= self.view.allowed

    def answer(self) -> Answer:
        """Return the best plan, with the other rules on as many executors as a note."""
        count, mean = self.best.executors, self.view.mean
        tried = sorted((self.total[p], p.rule) for p in self.total if p.executors == count)
        least = {rule: mean(total) for total, rule in reversed(tried)}
        others = ", ".join(f"`{rule}` {readable(time, DURATION)}" for rule, time in least.items())
        notes = [f"Mean completion on {counted(count, 'executor')}: {others}.", *self.notes]
        if self.best.order and self.view.arrival[0] < self.view.arrival[-1]:
            notes.append("The order is chosen in hindsight; the rules do not know future arrivals.")
        value = count if self.is_sizing else mean(self.total[self.best])
        return Answer(plan=self.best, objective=value, certificate=self.proof, notes=tuple(notes))

    def _plans(self, count: int) -> list[DispatchPlan]:
        """Return the plans of the rules on so many executors, the most promising first."""
        plan = partial(DispatchPlan, executors=count)
        may_hold = len(self.rules) > 1 and self.instance.scheduler != "spark"
        widths = WIDTHS if self.instance.move_delay and may_hold else ()
        plans = [plan(rule="hold", width=width) for width in widths]
        for rule in self.rules:
            orders = permutations(self.view.names if rule == "order" else ())
            plans += [plan(rule=rule, order=order) for order in orders]
        return plans

    def plans(self) -> Iterator[DispatchPlan]:
        """Gallop up from the bound and bisect with one rule, then try every smaller number.

        Fewer executors can end sooner (Graham 1969), so that bisection alone may miss the fewest.
        """
        low, high, step = self.least - 1, self.instance.executors + 1, 1
        while low + 1 < high:
            count = min(low + step, (low + high) // 2)
            yield (plan := self._plans(count)[0])
            low, high, step = (low, count, step) if self.keeps(plan) else (count, high, 2 * step)
        enough = len(self.total) + EFFORT / (self.instance.tasks + 5 * len(self.view.stages))
        for count in range(low, self.least - 1, -1):
            if self.run.remaining() is None and len(self.total) > enough:
                untried = f"Not every number of executors from {self.least} to {count} was tried"
                self.notes.append(f"{untried}; with a time limit the search goes on.")
                break
            yield from self._plans(count)
        yield from self._plans(self.best.executors)


@dataclass(frozen=True, slots=True)
class BestOf:
    """The method that chooses among some rules."""

    rules: tuple[Rule, ...]

    def opening(self, instance: JobScheduling, run: Run) -> Answer | None:
        """Report the most promising plan untried; return it if time allows only its re-check."""
        if instance.limits.mean_completion is not None:
            run.report("opening", answer=Answer())  # An untried plan might miss the limit.
            return None
        begun, worked = run.elapsed(), process_time()
        search = Search(instance, run, self.rules)
        slowdown = max(1.0, (run.elapsed() - begun) / max(process_time() - worked, 0.01))
        run.report("opening", answer=(answer := Answer(plan=search.best, certificate=search.proof)))
        is_late = (run.remaining() or 0.0) < 2 * slowdown * recheck_seconds(instance)
        return replace(answer, stopped_by="time", deterministic=False) if is_late else None

    def solve(self, instance: JobScheduling, run: Run) -> Answer:
        """Return the best plan; only a single rule may return one over the limit."""
        search, stopped = Search(instance, run, self.rules), None
        if search.checked.infeasible:
            return Answer(infeasible=True, certificate=search.proof)
        for plan in (each for each in search.plans() if each not in search.total):
            if search.total and (stopped := run.stopping()):
                break
            search.replay(plan)
        answer = replace(search.answer(), stopped_by=stopped)
        if search.keeps(search.best) or (len(self.rules) == 1 and not stopped):
            return answer
        note = (
            "No plan that was tried meets `limits.mean_completion`, though the bound does not "
            "exclude one. "
        )
        note += "Give it more time." if stopped else "Raise the limit or `executors`."
        return replace(answer, plan=None, objective=None, notes=(*answer.notes, note))


best_rule = BestOf(tuple(reversed(RULES)))
order = BestOf((*best_rule.rules, "order"))
fifo, fair, shortest_work, shortest_remaining = (BestOf((rule,)) for rule in RULES)
