"""Constrained choice among the stored cases of a study, given the error of their predictions."""

import functools
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import takewhile
from statistics import fmean

from planner.models.base.quantities import PERCENT
from planner.models.base.readable import counted
from planner.results import shown
from planner.results.durations import spelt_out
from planner.solvers.headline import joined
from planner.studies.definition.fields import Choose
from planner.studies.definition.figures import RUNNING
from planner.studies.definition.labels import scenario_axes
from planner.studies.presentation import training, views
from planner.studies.presentation.advice import advice
from planner.studies.presentation.columns import axis_column, error_words
from planner.studies.presentation.entries import grouped, sweeps
from planner.studies.presentation.ignored import why_ignored
from planner.studies.presentation.limits import Limit
from planner.studies.presentation.series import Series
from planner.studies.presentation.sheet import Column, Sheet
from planner.studies.presentation.table import CaseTable

NOTABLE_GAIN = 0.05
"""Share of the goal from which a case that narrowly misses a limit is worth naming."""


class Decision:
    """The answer to the field `choose`.

    Cases are numbers. Those that differ only in seed or failure are one choice, which has the
    number of the first, and the worst of the means over seeds.
    """

    def __init__(self, table: CaseTable, choose: Choose) -> None:
        self.cases = table
        self._costs = functools.cache(lambda name: views.costs(table, table.series(name)))
        adverse = scenario_axes(table.study) if choose.worst_over is None else choose.worst_over
        self._adverse = [name for name in table.axes if name in adverse]
        # A single choice is named by its first axis.
        free = [name for name in table.study.axes if name not in ("seed", *self._adverse)]
        varied = [name for name in free if name in table.axes]
        used = [name for name in varied if name not in table.ignored]
        self.axes = used or varied or free[:1] or ["method"]
        self._members = {x[0].number: x for x in grouped(table, self.axes).values()}
        self.goal = self._pooled(choose.goal)
        self.limits = list(self._limits(choose))
        self._only_checked = [limit for limit in self.limits if limit.is_only_checked(table)]
        self._requirement = joined([limit.text for limit in self.limits])
        if self._adverse:
            titles = joined([table.titles[name] for name in self._adverse])
            self._requirement += f" for every {titles}"
        self.noun = "size" if self.axes == ["GPUs"] else "case"
        limited = [limit.series for limit in self.limits]
        self.compared = list({each.name: each for each in (self.goal, *limited)}.values())
        basis = [each.name for each in self.compared] if used else varied
        self._ignored = [table.titles[name] for name in basis if name in table.ignored]
        self.known = [
            case
            for case in self._members
            if not self._ignored and all(each.values[case] is not None for each in self.compared)
        ]
        """The cases that have every compared value."""
        costs = views.costs(table, self.goal)
        idle = [training.idle_gpus(entry) for entry in table]
        ranked = sorted(self.known, key=lambda case: (costs[case], self._excess(case), idle[case]))
        self._shortfalls = {
            case: entry.shortfall
            for case in ranked
            for entry in self._members[case]
            if entry.shortfall
        }
        within = (case for case in ranked if self._excess(case) <= 0)
        self._passed_over = list(takewhile(self._shortfalls.__contains__, within))
        self.closest = min(ranked, key=self._excess, default=None)
        self._ranked = ranked = [case for case in ranked if case not in self._shortfalls]
        predicted = [case for case in ranked if self._excess(case) <= 0]
        self.eligible = sorted(predicted, key=lambda x: any(y.is_doubtful(x) for y in self.limits))
        """The cases that meet the limits and their own requirements: the best first, and those that
        meet them only as predicted last."""
        self.safe = [case for case in ranked if self._excess(case, with_error=True) <= 0]
        """Those that still do at the adverse end of their likely range."""
        self.chosen = next(iter(self.eligible), None)
        self._doubtful = [case for case in predicted[:1] if case != self.chosen]

    def _pooled(self, metric: str | Series) -> Series:
        series = self.cases.series(metric) if isinstance(metric, str) else metric
        means: list[float | None] = [None] * len(self.cases)
        if series.name != "objective":  # It keeps this name only if the objectives differ.
            for case, members in self._members.items():
                values = [series.values[each.number] for each in members]
                is_numeric = all(isinstance(value, int | float) for value in values)
                if is_numeric and all(each.holds for each in members):
                    worst = max if series.sense == "min" else min
                    means[case] = worst(
                        fmean(series.values[each.number] for each in seeds)
                        for seeds in grouped(members, self._adverse).values()
                    )
        if series.name not in self.axes:
            return replace(series, values=means)
        # The model may ignore an axis only for some values of the others.
        for cases in sweeps(self.cases, series.name):
            choices = [each.number for each in cases if each.number in self._members]
            if choices and why_ignored(self.cases.study, series.name, [cases]):
                for case in choices:
                    means[case] = None
        return replace(series, values=means)

    def _limits(self, choose: Choose) -> Iterator[Limit]:
        stated = [(key, name) for key in ("at_most", "at_least") for name in getattr(choose, key)]
        for key, name in stated:
            series = self._pooled(f"min:{name}" if key == "at_most" else f"max:{name}")
            written = getattr(choose, key)[name]
            is_known = any(value is not None for value in series.values)
            value = self.cases.study.threshold(key, name, series.unit) if is_known else 0.0
            if series.unit == "1" and str(written).endswith("%"):
                series = replace(series, unit=PERCENT)
            amount = str(written)
            if is_known and not isinstance(written, str):
                amount = shown.quantity(value, series.unit)
            action = "finish" if series.name == "duration" else f"keep the {series.label}"
            relation = "within" if key == "at_most" else "at or above"
            yield Limit(series, value, f"{action} {relation} {spelt_out(amount)}")
        for name, share in choose.near_best.items():
            series = self._pooled(name)
            best = min((series.sign * x for x in series.values if x is not None), default=0.0)
            text = f"keep the {series.label} within {shown.percent(share)} of the best"
            yield Limit(series, series.sign * (best + share * abs(best)), text, is_relative=True)

    def _excess(self, case: int, *, with_error: bool = False) -> float:
        return max((each.excess(case, with_error=with_error) for each in self.limits), default=0.0)

    def name(self, case: int) -> str:
        """Return the display name of a case."""
        return self.cases.name_of(case, self.axes)

    def answer(self) -> str:
        """Return the choice and whether it is safe, or else the closest case."""
        if self._ignored:
            return f"Nothing can be chosen by {joined(self._ignored)}."
        if self.chosen is None and self._passed_over:
            which = f" that would {self._requirement}" if self.limits else ""
            return f"Nothing can be chosen: every {self.noun}{which} misses its own requirements."
        if self.closest is None and any(map(training.is_stalled, self.cases)):
            return "The run would never finish: nodes fail too often for the speed of the storage."
        if self.closest is None and self._adverse and "infeasible" in self.cases.statuses:
            return "Nothing can be chosen: each choice has a case without a plan."
        if self.closest is None:
            lacking = [each for each in self.compared if set(each.values) == {None}]
            names = joined([each.label for each in lacking or self.compared])
            measure = shown.measures_of(self.cases.study.problem.name).get(names)
            meaning = f" `{names}`: {measure.meaning}" if measure else ""
            return f"Nothing can be chosen: the cases have no comparable value of {names}.{meaning}"
        usual = self._under_practice()
        if self.chosen is None and usual:
            return f"Use {usual}. {self._none_meets('plan')}"
        if self.chosen is None:
            return f"{self._none_meets(self.noun)} The closest is {self._described(self.closest)}."
        risk = f" It may fail to {self._requirement}." if self.chosen not in self.safe else ""
        cheaper = f" Current practice meets the limits with less: {usual}." if usual else ""
        return f"Use {self._described(self.chosen)}.{risk}{cheaper}"

    def _none_meets(self, noun: str) -> str:
        if self._only_checked:
            return f"None of the plans found would {self._requirement}."
        return f"No {noun} tried can {self._requirement}."

    def infeasible_under_limits(self) -> list[int]:
        """Return the cases without a plan whose solver was given a limit of `choose`."""
        infeasible = (x for x in self.cases if x.status == "infeasible" and not x.lacks_limits)
        return [entry.number for entry in infeasible if self.cases.study._is_limited(entry.variant)]

    def without_plan(self) -> str:
        """Return the limits that cases without a plan may have failed by, as a relative clause."""
        passed = self.cases.study.solver_limits
        texts = [x.text for x in self.limits if x.series.name in passed and not x.is_relative]
        return f" that would {joined(texts)}" if texts else ""

    def _on_checked_limits(self) -> Iterator[str]:
        """Yield what the plans were optimised for, if the solver did not know of a limit."""
        table = self.cases
        if self._only_checked and self.known:
            objectives = joined([table.series(each.name).label for each in table.objectives])
            labels = list(dict.fromkeys(limit.series.label for limit in self._only_checked))
            subject = f"limit on the {labels[0]} was"
            if len(labels) > 1:
                subject = f"limits on the {joined(labels)} were"
            yield f"The plans were optimised for the {objectives}; the {subject} only checked."
        if count := sum(entry.lacks_limits for entry in table):
            yield (
                f"Stored without the limits of `choose`: {counted(count, 'case')}; "
                "run the study again to pass them to the solver."
            )

    def _under_practice(self) -> str | None:
        """Return the best choice ahead of the chosen one in which a baseline meets the limits."""
        if self.chosen is not None and self.goal.name not in self.axes:
            return None  # The goal of another plan is unknown.
        costs = views.costs(self.cases, self.goal)
        for case in self._ranked:
            if self.chosen is not None and costs[case] >= costs[self.chosen]:
                return None
            missed = [limit for limit in self.limits if limit.excess(case) > 0]
            if len(missed) == 1 and (words := self._met_by_baseline(case, missed[0])):
                return f"{self.name(case)}, using {words}"
        return None

    def _met_by_baseline(self, case: int, limit: Limit) -> str | None:
        """Return a baseline and its worst value if it meets a limit wherever a plan does not."""
        if any(x.series.name not in self.axes for x in self.limits if x is not limit):
            return None  # A baseline has no value of a further metric.
        found = []
        own = self.cases.series(limit.series.name).values
        for member in (x.number for x in self._members[case] if limit.violation(own[x.number]) > 0):
            value = limit.under_practice(self.cases, member)
            if value is None or limit.violation(value) + limit.margin(case) > 0:
                return None
            found.append((limit.violation(value), value, member))
        _, value, member = max(found)
        usual = self.cases.performances.practice(member)
        return f"{usual.description} ({limit.series.text(value)})" if usual else None

    def remarks(self) -> Iterator[str]:
        """Yield sentences on why a case was chosen, on close ones, and on its own plan."""
        if self.chosen is not None:
            safely = "safely " if self._doubtful else ""
            which = f" that {safely}{self._requirement}" if self.limits else ""
            tried = f"{self.noun}s tried"
            if self._passed_over:
                tried = f"valid {tried}"
            subject = "The first" if self._under_practice() else "It"
            yield f"{subject} has the {views.better(self.goal)} of the {tried}{which}."
            yield from self._without_replanning(self.chosen)
            rivals = [x for x in self.eligible[1:] if x in self.safe or not self._doubtful]
            close = [case for case in rivals if self.goal.is_close(case, self.chosen)]
            others = counted(len(close), "other")
            if close and self.goal.error(self.chosen):
                names = [
                    self.name(x) if len(self.axes) == 1 else f"case {x}" for x in sorted(close)
                ]
                others = joined(names) if len(close) <= views.NAMED_TIES else others
                yield f"Its lead over {others} is smaller than the expected error."
            elif close:
                yield f"It is tied with {others}, such as {self.name(close[0])}."
            if self.safe and self.chosen not in self.safe:
                yield f"To be safe, use {self._described(self.safe[0])}."
            for case in self._doubtful:
                yield f"If a trial run confirms the prediction, use {self._described(case)}."
            yield from () if self._doubtful else self._near_miss(self.chosen)
            # Where the goal is nearly flat, a much better limited value comes almost free.
            for limit in self.limits:
                values = limit.series
                best = min([self.chosen, *close], key=limit.excess)
                best = next(x for x in (self.chosen, *close) if values.is_close(x, best))
                if not values.is_close(best, self.chosen) and best not in self.safe[:1]:
                    yield f"Also consider {self._described(best)}."
            yield from advice(
                self.cases, self._deciding(self.chosen), self.limits, self._adverse, self.noun
            )
        yield from self._on_checked_limits()
        yield from views.passed_over({self.name(x): self._shortfalls[x] for x in self._passed_over})
        unknown = sum(all(x.holds for x in each) for each in self._members.values())
        unknown -= len(self.known)
        if self.known and unknown:
            yield f"Not compared, for lack of a usable value: {counted(unknown, 'case')}."

    def _running(self) -> Iterator[tuple[Series, Limit | None]]:
        """Yield each limited value without replanning, or else the figure; all at their worst."""
        table = self.cases
        if not table.failovers or any(each.name == RUNNING for each in self.compared):
            return
        limited: list[tuple[Series, Limit | None]] = []
        for limit in self.limits:
            if series := table.running(table.series(limit.series.name)):
                series = replace(series, sense=limit.series.sense, unit=limit.series.unit)
                limited.append((self._pooled(series), limit))
        yield from limited or [(self._pooled(RUNNING), None)]

    def _without_replanning(self, chosen: int) -> Iterator[str]:
        for running, limit in self._running():
            if (worst := running.values[chosen]) is None:
                continue
            sentence = f"The {running.label} is {running.text(worst)} at worst"
            if limit is not None and round(limit.violation(worst), 9) > 0:
                sentence += ", which misses the limit"
            yield f"{sentence}."

    def _near_miss(self, chosen: int) -> Iterator[str]:
        """Yield a notably better case that may meet the limits within its likely range."""
        value = self.goal.values[chosen]
        for case in self._ranked:
            gain = self.goal.sign * (value - self.goal.values[case])
            is_near = all(x.excess(case) <= x.margin(case, is_adverse=False) for x in self.limits)
            if is_near and gain > NOTABLE_GAIN * abs(value):
                yield f"A near miss that is worth measuring is {self._described(case)}."
                return

    def _described(self, case: int) -> str:
        metrics = [each for each in self.compared if each.name not in self.axes]
        values = ", ".join(f"{each.label} {each.with_error(case)}" for each in metrics)
        values = training.duration_and_cost(metrics, case) or values
        values += " at worst" if values and self._adverse else ""
        return self.name(case) + (f": {values}" if values else "")

    def _deciding(self, case: int) -> int:
        """Return the worst member of a choice, by the metric with the tightest limit."""
        tightest = sorted(self.limits, key=lambda limit: -limit.excess(case))
        candidates = [*(limit.series for limit in tightest), self.goal, self.cases.series()]
        metric = next((each for each in candidates if each.name not in self.axes), self.goal)
        costs = self._costs(f"{metric.sense}:{metric.name}")
        groups = grouped(self._members[case], self._adverse).values()
        # The intact case comes first, and must lose a tie: its advice may not survive a failure.
        worst = max(reversed(groups), key=lambda seeds: fmean(costs[x.number] for x in seeds))
        return worst[0].number

    def table(self) -> Sheet:
        """Return every case with the compared values and a verdict."""
        table = self.cases
        verdicts = {x.number: "unknown" if x.holds else x.status.replace("_", " ") for x in table}
        for case, members in self._members.items():
            if any(each.status == "infeasible" for each in members):
                verdicts[case] = "no plan"
        verdicts |= dict.fromkeys(self.known, "misses")
        verdicts |= self._shortfalls
        verdicts |= dict.fromkeys(self.eligible, "marginal")
        verdicts |= dict.fromkeys(self.safe, "meets")
        verdicts |= dict.fromkeys(self.eligible[:1], "chosen")
        columns = [
            Column("case", range(len(table)), words=str, role="key"),
            *(axis_column(table, name) for name in self.axes),
            *(each.column() for each in self.compared if each.name not in self.axes),
            Column("verdict", list(verdicts.values())),
            *(each.column() for each, _ in self._running()),
            *training.columns(table, without=[each.name for each in self.compared]),
        ]
        rows = list(self._members)
        if len(rows) > views.REPORTED:  # A table that is cut short must keep the best cases.
            rows = list(
                dict.fromkeys([*self.eligible, *sorted(self.known, key=self._excess), *rows])
            )
        title = views.better(self.goal) + (f" to {self._requirement}" if self.limits else "")
        if error := error_words(*self.compared):
            title += f"; {error}"
        if "marginal" in verdicts.values():
            title += "; marginal: may miss a limit within that"
        if self._adverse:
            title += "; each row shows its worst case"
        if "seed" in table.axes:
            title += "; mean over seeds"
        sheet = Sheet("; ".join([title, *training.remarks(table)]), columns, rows)
        return replace(sheet, columns=[*columns, *self._answer_columns(sheet.kept())])

    def _answer_columns(self, shown_rows: Sequence[int]) -> Iterator[Column]:
        """Yield current practice in a compared value, and the plan, of each deciding case."""
        table = self.cases
        performances = self.cases.performances
        deciding = list(range(len(table)))
        if self._adverse:
            for case in set(shown_rows) & set(self.known):
                deciding[case] = self._deciding(case)
        if series := next(filter(performances.has_baseline, self.compared), None):
            performances.compare(deciding[case] for case in shown_rows)
            usual = performances.columns(series)[0]
            if any(value is not None for value in usual.values):
                yield usual.picked(deciding)
        yield training.as_layouts(table, performances.plans()).picked(deciding)
