"""The methods of job scheduling, each of which searches for the best of some dispatch rules.

`Search` proposes candidate plans and *replays* (simulates) them. It keeps their sums of completion
times in `totals`.
"""

from dataclasses import dataclass, replace
from time import process_time

from planner.models.job_scheduling.instance import JobScheduling
from planner.models.job_scheduling.plan import RULES, Rule
from planner.solvers.contract import Answer, Run, StopReason
from planner.solvers.job_scheduling import verification_seconds
from planner.solvers.job_scheduling.search import Search


@dataclass(frozen=True, slots=True)
class BestOf:
    """The method that chooses the best of some rules."""

    rules: tuple[Rule, ...]

    def opening(self, instance: JobScheduling, run: Run) -> Answer | None:
        """Report the most promising plan without simulating it, as a fallback for a short run.

        Return it as the final answer if the remaining time is needed for verification.
        """
        if instance.limits.mean_completion is not None:
            run.report("opening", answer=Answer())  # An untried plan might miss the limit.
            return None

        # The ratio of wall time to CPU time shows how much a busy machine slows this process.
        wall_before, cpu_before = run.elapsed(), process_time()
        search = Search(instance, run, self.rules)
        slowdown = max(1.0, (run.elapsed() - wall_before) / max(process_time() - cpu_before, 0.01))

        answer = Answer(plan=search.best_plan, certificate=search.certificate)
        run.report("opening", answer=answer)

        # A search needs time for at least one replay, which takes about as long as verification.
        if (run.remaining() or 0.0) < 2 * slowdown * verification_seconds(instance):
            return replace(answer, stopped_by="time", deterministic=False)
        return None

    def solve(self, instance: JobScheduling, run: Run) -> Answer:
        """Return the best plan that meets the limit."""
        search = Search(instance, run, self.rules)
        if search.proved.infeasible:
            return Answer(infeasible=True, certificate=search.certificate)

        # The first plan is replayed even if the time is up.
        stopped_by: StopReason | None = None
        for plan in search.candidates():
            if plan in search.totals:
                continue
            if search.totals:
                stopped_by = run.stopping()
                if stopped_by:
                    break
            search.replay(plan)

        # The search of all schedules may have strengthened the proof.
        if search.proved.infeasible:
            return Answer(
                infeasible=True, certificate=search.certificate, notes=search.task_order_notes()
            )

        # A single rule is a baseline, whose plan is of interest even if it misses the limit.
        answer = replace(search.answer(), stopped_by=stopped_by)
        is_finished_baseline = len(self.rules) == 1 and not stopped_by
        if search.meets_limit(search.best_plan) or is_finished_baseline:
            return answer

        note = (
            "No plan that was tried meets `limits.mean_completion`, though the bound does not "
            "exclude one. "
        )
        note += "Give it more time." if stopped_by else "Raise the limit or `executors`."
        return replace(answer, plan=None, objective=None, notes=(*answer.notes, note))


# The methods, which `METHODS` refers to by name. The last of `RULES` is the most promising.
best_rule = BestOf(tuple(reversed(RULES)))
order = BestOf((*best_rule.rules, "order"))
fifo = BestOf(("fifo",))
fair = BestOf(("fair",))
shortest_work = BestOf(("shortest_work",))
shortest_remaining = BestOf(("shortest_remaining",))
