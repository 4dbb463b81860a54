"""The instance class: input fields, defaults that depend on other fields, and the compiled view."""

import functools
import math
from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple, Self, cast

from pydantic import PrivateAttr

from planner.models.base.artefacts import Plan
from planner.models.base.errors import Issue
from planner.models.entanglement_scheduling.compiled.demands import has_fractional_periods
from planner.models.entanglement_scheduling.input import former
from planner.models.entanglement_scheduling.input.defaults import DEFAULTS
from planner.models.entanglement_scheduling.input.fields import Fields
from planner.models.entanglement_scheduling.input.hardware import Hardware
from planner.models.entanglement_scheduling.plan import EntanglementPlan, Protocol
from planner.models.entanglement_scheduling.validation import find_issues
from planner.models.entanglement_scheduling.validation.unused import unused, unused_by_requests
from planner.models.entanglement_scheduling.view import View, compile_view, count_demands

WarmStart = dict[int, tuple[Protocol, tuple[int, ...]]]
"""The protocol and the starts of each admitted demand."""


class Timetable(NamedTuple):
    """An instance with its slot and periods, and the timetable for which they were chosen."""

    instance: Fields
    warm_start: WarmStart


class EntanglementScheduling(Fields):
    """Admit demands for entangled pairs, choose a repeater protocol for each, and schedule them.

    Repetition k of a demand with period p and protocol length c starts in [k p, (k + 1) p - c]; no
    node ever uses more qubits than it has.
    """

    _defaults = DEFAULTS

    # Whether a time limit interrupted the protocol search on which the periods are based.
    _has_partial_periods: bool = PrivateAttr(default=False)
    # The timetable for which the periods were chosen.
    _warm_start: WarmStart = PrivateAttr(default_factory=dict)
    # The baseline in a common period, if their choice has computed it.
    _common_edf: Timetable | None = PrivateAttr(default=None)
    # Whether Ctrl-C ended their choice.
    _is_interrupted: bool = PrivateAttr(default=False)
    # The search that the periods are for. It starts from that timetable, even after Ctrl-C.
    _search: str | None = PrivateAttr(default=None)

    @functools.cached_property
    def view(self) -> View:
        """The instance as arrays; candidate protocols are computed on first use."""
        return compile_view(self._prepared())

    def _named_figures(self) -> dict[str, Any]:
        if (profile := self.hardware.profile) is None:
            return {}
        return {"hardware": self.hardware.model_copy(update={"nv_profile": profile})}

    def summary(self) -> str:
        """Return one line that counts nodes, links and demands."""
        graph = self.topology.graph()
        nouns = {"demands": "demands", "tasks": "tasks", "random": "random demands"}
        noun = nouns.get(self.workload.kind)
        workload = f"{count_demands(self)} {noun}" if noun else "random requests"
        return f"{len(graph.nodes)} nodes, {len(graph.links)} links, {workload}"

    def corrected(self) -> Self:
        """Return the instance with the meaning of its rates, and with today's formulas."""
        return former.with_corrections(self._with_meaning_of_rates())

    def _with_meaning_of_rates(self) -> Self:
        """Return the instance with `limits.rates`, and with the objective that suits it.

        Under `decohered` rates count delivered pairs. Otherwise periods are rounded down, with no
        opting out: a period that is rounded up misses its rate.
        """
        has_protocols = self.workload.kind in ("demands", "random")
        update: dict[str, Any] = {}

        rates = self.limits.rates
        if rates is None and has_protocols and self.protocols.fidelity == "decohered":
            rates = "delivered"
        elif rates is None and has_fractional_periods(self):
            rates = "scheduled"
        if rates != self.limits.rates:
            update["limits"] = self.limits.model_copy(update={"rates": rates})

        if has_protocols and rates == "delivered" and self.objective == "goodput":
            update["objective"] = "throughput"
        return self.model_copy(update=update) if update else self

    def _notes_on_names(self, given: Mapping[str, Any]) -> Iterator[str]:
        if given.get("objective") == "goodput" and self.objective == "throughput":
            yield "Rates count delivered pairs, so `objective: goodput` is `throughput`."
        demands = self.workload.demands if self.workload.kind == "demands" else ()
        if any(each.window is not None and each.confidence is None for each in demands):
            yield (
                "A `window` without `confidence` is not enforced: the rate is met only on average. "
                "Add `confidence: 0.95`, say, to the demand."
            )

    def _unused(self) -> Iterator[tuple[str, str]]:
        workload = self.workload
        return unused_by_requests(workload) if workload.kind == "requests" else unused(self)

    def _prepared(self, is_over: Callable[[], bool] = bool) -> Self:
        """Choose the timing and `limits.periods`, so that no later search can change them.

        The instance of a stored result has both already, so verifying it runs no search.
        """
        if self.mode == "reservations" or self.workload.kind == "requests":
            return self
        if "view" in vars(self) and self._has_open_timing:  # It was chosen for the view.
            return cast("Self", self.view.instance)
        has_periods = self.limits.periods is not None
        if self._is_fitted and has_periods:
            if not self._has_open_timing:
                return self
            fitted = self._with_chosen("hardware", link_success="fitted")
            return fitted._with_chosen("protocols", widened=True)

        needs_periods = self.limits.rates == "delivered" and not has_periods
        if needs_periods or self._is_fitted or self._has_open_timing:
            return self._prepared_by_solver(is_over)
        return self

    @property
    def _has_open_timing(self) -> bool:
        return self.hardware.link_success in ("auto", "uniform")

    def _with_uniform_timing(self) -> Self:
        return self._with_chosen("hardware", link_success="uniform")

    def _for_search(self, method: str) -> Self:
        if method != "strict" and ("view" in vars(self) or self.limits.periods is not None):
            return self  # Its periods are chosen already.
        copy = self._with_fields(mode=self.mode)  # It has no cached view.
        copy._search = method
        return copy

    def _preparations_for(self, plan: Plan) -> Iterator[Self]:
        """Add the timings of named methods, in which a given plan may count its slots."""
        yield self
        if self._is_fitted and self._has_open_timing and isinstance(plan, EntanglementPlan):
            yield from (self._with_uniform_timing(), self._for_search("strict"))

    def _prepared_as(self, stored: Mapping[str, Any]) -> Self:
        """Reuse the choices of a stored result if they suit this instance, or make new ones."""
        if self._allows_reservations and "reservations" in (self.mode, stored.get("mode")):
            return self._with_fields(mode="reservations")
        hardware, periods = stored.get("hardware", {}), stored.get("limits", {}).get("periods", ())
        if periods and self.hardware.fine_slot and self.limits.periods is None:
            # The user has left the slot to us, and the stored timetable counts in its own.
            slot = (Hardware(slot=hardware["slot"]) if "slot" in hardware else Hardware()).slot
            if slot != self.hardware.slot:
                return self._with_chosen("hardware", slot=slot)._prepared_as(stored)
        if self._has_open_timing:
            success = hardware.get("link_success")
            # Only a timetable stores a choice.
            if success in (None, "auto", "uniform") or (
                success == "fitted" and not self._allows_fitting
            ):
                return self._prepared()
            return self._with_chosen("hardware", link_success=success)._prepared_as(stored)
        if stored.get("protocols", {}).get("widened") and not self.protocols.widened:
            return self._with_chosen("protocols", widened=True)._prepared_as(stored)
        needs_periods = self.limits.rates == "delivered" and self.limits.periods is None
        fits = len(periods) == count_demands(self) and math.lcm(*periods) <= self.limits.hyperperiod
        return self._with_periods(periods) if needs_periods and fits else self._prepared()

    def cross_check(self) -> Iterator[Issue]:
        """Yield the input errors that involve several fields; see `validation`."""
        needs_trials = self._has_open_timing
        yield from find_issues(self, lambda: compile_view(self) if needs_trials else self.view)
