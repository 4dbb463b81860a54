"""Search by simulation over dispatch rules, their settings, and the number of executors.

The objective is the mean job completion time or, when *sizing*, the fewest executors that meet a
limit on that mean. The search *replays* (simulates) candidate plans in this order:

1. Bisect the number of executors with the most promising rule.
2. Try all rules on the smaller numbers, and on the best number.
3. Tune the rule `reserve`, which keeps some cores for short tasks.
4. For a few tasks, search all schedules, which also proves optimality.

Without sizing, each step tries only the given number of executors. A plan's *total* is the sum of
its completion times in integer ticks; `view.mean` turns it into seconds per job.
"""

from collections.abc import Generator, Iterator, Sequence
from functools import cached_property
from itertools import permutations

from planner.models.base.quantities import DURATION
from planner.models.base.readable import counted, readable
from planner.models.job_scheduling.certificate import (
    certify,
    check_certificate,
    max_insufficient_executors,
)
from planner.models.job_scheduling.instance import JobScheduling
from planner.models.job_scheduling.plan import RULES, SPARK_RULES, DispatchPlan, Rule, Step
from planner.models.job_scheduling.replay import Replay
from planner.models.job_scheduling.sequences import FEW_TASKS, BestSequence, best_sequence
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.outcome import is_closed
from planner.solvers.job_scheduling import MAX_ORDERED_JOBS, MAX_SIMULATED_TASKS
from planner.solvers.job_scheduling.reserve import short_task_thresholds, tune_reserve

_HOLD_WIDTHS = (3.0, 1.5, 6.0)
"""The rule `hold` lets a job keep its cores between tasks, which saves the delay of moving them.
The width scales how many it may take: few suit a long queue, and many an empty cluster."""
_TASKS_PER_STAGE = 5
"""Simulating a stage is taken to cost as much as this many tasks."""

_PREFERRED_RULES = (*RULES, "hold", "order", "reserve", "sequence")
"""The order of preference between equally good plans; Spark's rules are first."""


class Search:
    """The state of the search.

    `candidates` is a generator that adapts to the results. Its caller must `replay` each plan that
    has no total yet before asking for the next.
    """

    def __init__(self, instance: JobScheduling, run: Run, rules: Sequence[Rule]) -> None:
        self._instance = instance
        self._view = instance.view
        self._run = run
        self._rules = rules
        if instance.scheduler == "spark":
            self._rules = [rule for rule in rules if rule in SPARK_RULES]
        # The rules `hold` and `reserve` have settings to tune. They are left out for Spark, which
        # lacks them, and if the caller asks for one rule only.
        self._tries_tuned_rules = len(self._rules) > 1 and instance.scheduler != "spark"
        self._has_later_arrivals = self._view.arrival[0] < self._view.arrival[-1]

        self._is_sizing = instance.objective == "executors"
        if self._is_sizing:
            provably_too_few = max_insufficient_executors(instance, instance.executors)
            self._min_executors = provably_too_few + 1
            certified_executors = max(provably_too_few, 1)
        else:
            self._min_executors = instance.executors
            certified_executors = instance.executors
        self.certificate = certify(instance, certified_executors)
        """The certificate: a lower bound on the mean completion time, on some executors."""
        self.proved = check_certificate(instance, self.certificate)
        """What `certificate` implies: a bound on the objective, or that the limit cannot be met."""

        self.totals: dict[DispatchPlan, int] = {}
        """The total of each plan that has been replayed."""
        self.best_plan = self._rule_plans(instance.executors)[0]
        """The best plan; before the first replay, the most promising one."""
        self._notes: list[str] = []

    def replay(self, plan: DispatchPlan) -> None:
        """Simulate a plan, and keep it if it is the best so far."""
        self.totals[plan] = Replay(self._instance, plan).total
        has_rival = self.best_plan in self.totals and self.best_plan != plan
        if has_rival and not self._is_better(plan, self.best_plan):
            return

        self.best_plan = plan
        if self.meets_limit(plan):
            bound = self.proved.bounds[self._instance.objective]
            self._run.report("replay", answer=self.answer(), bound=bound)

    def _is_better(self, plan: DispatchPlan, rival: DispatchPlan) -> bool:
        if self.meets_limit(plan) != self.meets_limit(rival):
            return self.meets_limit(plan)
        if self.meets_limit(plan) and plan.executors != rival.executors:
            return plan.executors < rival.executors
        if self.totals[plan] != self.totals[rival]:
            return self.totals[plan] < self.totals[rival]
        return _PREFERRED_RULES.index(plan.rule) < _PREFERRED_RULES.index(rival.rule)

    def meets_limit(self, plan: DispatchPlan) -> bool:
        """Return whether a replayed plan meets the limit on the mean completion time, if any."""
        return self.totals[plan] <= self._view.allowed  # The limit, as a total.

    def _best_objective(self) -> float:
        if self._is_sizing:
            return self.best_plan.executors
        return self._view.mean(self.totals[self.best_plan])

    def answer(self) -> Answer:
        """Return the best plan, with a note that compares the rules on as many executors."""
        notes = [self._comparison_of_rules(self.best_plan.executors), *self._notes]
        if (self.best_plan.order or self.best_plan.sequence) and self._has_later_arrivals:
            notes.append("The order is chosen in hindsight; the rules do not know future arrivals.")
        notes += self.task_order_notes()
        return Answer(
            plan=self.best_plan,
            objective=self._best_objective(),
            certificate=self.certificate,
            notes=tuple(notes),
        )

    def _comparison_of_rules(self, executors: int) -> str:
        """Return a sentence with the best mean of each rule that was tried on these executors."""
        totals_of: dict[Rule, list[int]] = {}
        for plan, total in self.totals.items():
            if plan.executors == executors:
                totals_of.setdefault(plan.rule, []).append(total)

        worst_first = sorted(totals_of, key=lambda rule: (min(totals_of[rule]), rule), reverse=True)
        means = []
        for rule in worst_first:
            best_mean = self._view.mean(min(totals_of[rule]))
            means.append(f"`{rule}` {readable(best_mean, DURATION)}")
        return f"Mean completion on {counted(executors, 'executor')}: {', '.join(means)}."

    def task_order_notes(self) -> tuple[str, ...]:
        """Return the caveat that the search of all schedules keeps each stage's order of tasks."""
        has_unequal_tasks = any(len(stage.task_groups) > 1 for stage in self._view.stages)
        if self._instance.tasks > FEW_TASKS or not has_unequal_tasks:
            return ()

        # Only `certificate.optimum` assumes this order; the other bounds are valid for any order.
        is_closed_for_every_order = self.certificate.optimum is None and self._is_closed()
        if is_closed_for_every_order:
            return ()
        return (
            "Each stage's tasks start in the order of `task_times`; another order, such as "
            "longest first, may be faster.",
        )

    def candidates(self) -> Iterator[DispatchPlan]:
        """Yield the plans of the four steps; a plan may come more than once."""
        # Step 1: bisect the number of executors.
        largest_failing = yield from self._bisection_plans()

        # Step 2: fewer executors can end sooner (Graham 1969), so bisection may miss the fewest.
        yield from self._descending_plans(largest_failing)
        yield from self._rule_plans(self.best_plan.executors)

        # Step 3: reserved cores serve short jobs that arrive while long tasks are running.
        if self._tries_tuned_rules and self._has_later_arrivals:
            yield from self._reserve_plans()

        # Step 4: like the rule `order`, a fixed schedule needs to know all jobs in advance.
        if "order" in self._rules and self._instance.tasks <= FEW_TASKS:
            if self._is_sizing:
                yield from self._sequences_on_fewer_executors()
            else:
                yield from self._sequence_on_given_executors()

    def _bisection_plans(self) -> Generator[DispatchPlan, None, int]:
        """Yield the most promising rule, adding 1, 2, 4, ... executors, and then bisecting.

        Return the largest number of executors that is known to miss the limit with that rule.
        """
        failing = self._min_executors - 1
        sufficient = self._instance.executors + 1
        step = 1
        while failing + 1 < sufficient:
            executors = min(failing + step, (failing + sufficient) // 2)
            plan = self._rule_plans(executors)[0]
            yield plan
            if self.meets_limit(plan):
                sufficient = executors
            else:
                failing = executors
                step *= 2
        return failing

    def _descending_plans(self, most_executors: int) -> Iterator[DispatchPlan]:
        """Yield all rules on each number of executors, from the given one down to the bound."""
        replay_limit = self._replay_limit()
        for executors in range(most_executors, self._min_executors - 1, -1):
            if len(self.totals) > replay_limit:
                self._notes.append(
                    f"Not every number of executors from {self._min_executors} to {executors} was "
                    "tried; with a time limit the search goes on."
                )
                return
            yield from self._rule_plans(executors)

    def _rule_plans(self, executors: int) -> list[DispatchPlan]:
        """Return the plans of the rules on this many executors, the most promising first."""
        plans = []
        if self._instance.move_delay and self._tries_tuned_rules:
            for width in _HOLD_WIDTHS:
                plans.append(DispatchPlan(executors=executors, rule="hold", width=width))

        for rule in self._rules:
            if rule != "order":
                plans.append(DispatchPlan(executors=executors, rule=rule, order=()))
            elif len(self._view.names) <= MAX_ORDERED_JOBS:
                for job_order in permutations(self._view.names):
                    plans.append(DispatchPlan(executors=executors, rule=rule, order=job_order))
        return plans

    def _replay_limit(self) -> float:
        """Return the size of `totals` at which a step that starts now must stop."""
        has_time_limit = self._run.remaining() is not None
        if has_time_limit:  # The clock ends the search instead.
            return float("inf")

        effort_per_replay = self._instance.tasks + _TASKS_PER_STAGE * len(self._view.stages)
        return len(self.totals) + MAX_SIMULATED_TASKS / effort_per_replay

    def _is_closed(self) -> bool:
        """Return whether the limit is proved unreachable, or the best plan is within the gap."""
        if self.proved.infeasible:
            return True
        if not self.meets_limit(self.best_plan):
            return False
        bound = self.proved.bounds[self._instance.objective]
        return is_closed(self._best_objective(), bound, self._run.budget.gap)

    def _max_useful_executors(self) -> int:
        """Return the most executors on which a plan could be better than the best."""
        if self._is_sizing and self.meets_limit(self.best_plan):
            return self.best_plan.executors - 1
        return self._instance.executors

    def _reserve_plans(self) -> Iterator[DispatchPlan]:
        """Yield plans of the rule `reserve`, bisecting the number of executors."""
        replay_limit = self._replay_limit()
        low = self._min_executors
        high = self._max_useful_executors()
        while low <= high and not self._is_closed():
            executors = (low + high) // 2
            thresholds = self._short_task_thresholds
            for plan in tune_reserve(self._instance, executors, thresholds, self.totals):
                if len(self.totals) > replay_limit:
                    self._notes.append("With a time limit, more settings of `reserve` are tried.")
                    return
                yield plan

            new_high = self._max_useful_executors()
            if new_high == high:  # No plan has saved an executor, so try more of them.
                low = executors + 1
            else:
                high = new_high

    @cached_property
    def _short_task_thresholds(self) -> list[int]:
        return short_task_thresholds(self._instance)

    def _sequence_on_given_executors(self) -> Iterator[DispatchPlan]:
        """Yield the best of all schedules, whose mean is also a lower bound."""
        if self._is_closed() or self._run.stopping():
            return
        executors = self._instance.executors
        schedule = best_sequence(self._instance, executors, self._run.stopping)
        if schedule.is_optimal:
            self._certify_optimum(executors, schedule.total)
        yield self._plan_of(schedule, executors)

    def _sequences_on_fewer_executors(self) -> Iterator[DispatchPlan]:
        """Yield the best of all schedules, on ever fewer executors while it meets the limit."""
        most_executors = min(self._max_useful_executors(), self._instance.tasks)
        for executors in range(most_executors, self._min_executors - 1, -1):
            if self._is_closed() or self._run.stopping():
                return
            schedule = best_sequence(self._instance, executors, self._run.stopping)
            misses_limit = schedule.total > self._view.allowed
            if schedule.is_optimal and misses_limit:  # This proves that the executors are too few.
                self._certify_optimum(executors, schedule.total)
            yield self._plan_of(schedule, executors)
            if misses_limit:
                return

    def _certify_optimum(self, executors: int, total: int) -> None:
        optimum = {"optimum": self._view.mean(total)}
        self.certificate = certify(self._instance, executors).model_copy(update=optimum)
        self.proved = check_certificate(self._instance, self.certificate)

    def _plan_of(self, schedule: BestSequence, executors: int) -> DispatchPlan:
        steps = []
        for stage_index, core in schedule.steps:
            stage = self._view.stages[stage_index]
            steps.append(Step(job=self._view.names[stage.job], stage=stage.name, core=core))
        return DispatchPlan(executors=executors, rule="sequence", sequence=tuple(steps))
