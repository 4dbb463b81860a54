"""The instance class: input fields, defaults that depend on other fields, and the compiled view.

`Fields` declares the input. This class adds the steps that complete it, most of which override
hooks of `base.instance.Instance`:

1. On loading, `corrected` fills in dependent defaults, and `cross_check` validates the input.
2. Before solving, `_prepared` chooses each demand's period and the timing, unless the input gives
   them. These choices take a search, and are stored with the result.
3. To evaluate a given plan, `_prepared_as` restores the choices of its result, since a timetable
   has a meaning only with its own slot and periods.

The timing is the length of a time slot, and the length of each generation (an attempt to entangle
a link). The field `hardware.link_success` decides the latter:

- A number gives all generations this success probability.
- With `fitted`, each generation is as long as its demand's rate and period require.
- With `uniform` or `auto`, the timing is still open. `_prepared` replaces `auto` by `fitted` where
  that applies, and otherwise chooses a number.

`_is_fitted` says that `link_success` is `fitted`, or is an `auto` that will become `fitted`.

`_with_fields` and `_with_chosen` return a copy with other values of top-level or nested fields.
"""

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
    # The earliest-deadline-first baseline with one period for all demands, if already computed.
    _common_edf: Timetable | None = PrivateAttr(default=None)
    # Whether Ctrl-C ended the choice of periods.
    _is_interrupted: bool = PrivateAttr(default=False)
    # The search method that the periods are for. It starts from `_warm_start`, even after Ctrl-C.
    _search: str | None = PrivateAttr(default=None)

    @functools.cached_property
    def view(self) -> View:
        """The instance as arrays; candidate protocols are computed on first use."""
        return compile_view(self._prepared())

    def _named_figures(self) -> dict[str, Any]:
        """Return the hardware with the values of its named profile, if it has one."""
        profile = self.hardware.profile
        if profile is None:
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
        """Return the instance with `limits.rates` decided, and all corrections switched on.

        A correction is a change to the physical model or to the protocol search, which the stored
        results of earlier releases lack. `former` lists them.
        """
        return former.with_corrections(self._with_meaning_of_rates())

    def _with_meaning_of_rates(self) -> Self:
        """Return the instance with a default for `limits.rates`, and an objective that suits it.

        Under `protocols.fidelity: decohered`, rates count delivered pairs. Otherwise they count
        attempts, and `scheduled` rounds fractional periods down, so that no rate is missed.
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

        # Goodput counts successful attempts, which throughput does too if rates count pairs.
        if has_protocols and rates == "delivered" and self.objective == "goodput":
            update["objective"] = "throughput"
        return self.model_copy(update=update) if update else self

    def _notes_on_names(self, given: Mapping[str, Any]) -> Iterator[str]:
        """Yield notes on fields of the `given` input that do not act as their names suggest."""
        if given.get("objective") == "goodput" and self.objective == "throughput":
            yield "Rates count delivered pairs, so `objective: goodput` is `throughput`."

        demands = self.workload.demands if self.workload.kind == "demands" else ()
        if any(demand.window is not None and demand.confidence is None for demand in demands):
            yield (
                "A `window` without `confidence` is not enforced: the rate is met only on average. "
                "Add `confidence: 0.95`, say, to the demand."
            )

    def _unused(self) -> Iterator[tuple[str, str]]:
        """Yield the path of each field that has no effect in this instance, with the reason."""
        workload = self.workload
        return unused_by_requests(workload) if workload.kind == "requests" else unused(self)

    def _prepared(self, is_over: Callable[[], bool] = bool) -> Self:
        """Choose the timing and `limits.periods`, so that no later search can change them.

        The instance of a stored result has both already, so verifying it runs no search. A search
        ends early when `is_over` returns true; the default, `bool()`, never does.
        """
        if self.mode == "reservations" or self.workload.kind == "requests":
            return self  # These plans have no timetable.
        if self._has_cached_view and self._has_open_timing:
            return cast("Self", self.view.instance)  # Building the view has made the choices.

        # With given periods, fitted generations need no search. If `link_success` is `fitted`
        # already, as in a stored result, nothing is left to choose. Otherwise the search would have
        # decided whether protocols may take further routes and distil (`widened`), so allow that.
        has_periods = self.limits.periods is not None
        if self._is_fitted and has_periods:
            if not self._has_open_timing:
                return self
            fitted = self._with_chosen("hardware", link_success="fitted")
            return fitted._with_chosen("protocols", widened=True)

        # A rate of attempts implies its period, but a rate of delivered pairs leaves a choice.
        needs_periods = self.limits.rates == "delivered" and not has_periods
        if needs_periods or self._is_fitted or self._has_open_timing:
            return self._prepared_by_solver(is_over)
        return self

    @property
    def _has_cached_view(self) -> bool:
        return "view" in vars(self)

    @property
    def _has_open_timing(self) -> bool:
        """Whether `hardware.link_success` still leaves the length of generations to the planner."""
        return self.hardware.link_success in ("auto", "uniform")

    def _with_uniform_timing(self) -> Self:
        return self._with_chosen("hardware", link_success="uniform")

    def _for_search(self, method: str) -> Self:
        """Return an instance whose periods will be chosen for a search method.

        An instance that has its periods already is returned as it is. The exception is the method
        `strict`, whose periods must suit a schedule without jitter, so it always gets a new copy.
        """
        has_periods = self._has_cached_view or self.limits.periods is not None
        if has_periods and method != "strict":
            return self

        copy = self._with_fields(mode=self.mode)  # The copy has no cached view.
        copy._search = method
        return copy

    def _preparations_for(self, plan: Plan) -> Iterator[Self]:
        """Yield the instances that a plan without a result may be made for, the likeliest first.

        A timetable counts in the slots of the timing for which it was made. Where the other methods
        fit their generations, `published` and `operations` use a uniform timing, and `strict`
        chooses its own slot and periods.
        """
        yield self
        if self._is_fitted and self._has_open_timing and isinstance(plan, EntanglementPlan):
            yield from (self._with_uniform_timing(), self._for_search("strict"))

    def _prepared_as(self, stored: Mapping[str, Any]) -> Self:
        """Reuse the choices of a stored result if they suit this instance, or make new ones.

        `stored` is the data of the result's instance. Each recursive call adopts one more choice:
        the slot, the length of generations, the wider set of protocols, and finally the periods.
        """
        # Reservations have no timetable, so the mode is the only choice to adopt.
        if self._allows_reservations and "reservations" in (self.mode, stored.get("mode")):
            return self._with_fields(mode="reservations")

        stored_hardware = stored.get("hardware", {})
        stored_periods = stored.get("limits", {}).get("periods", ())

        # A `fine_slot` lets the planner choose the slot, and the stored periods count in that slot.
        if stored_periods and self.hardware.fine_slot and self.limits.periods is None:
            if "slot" in stored_hardware:
                stored_slot = Hardware(slot=stored_hardware["slot"]).slot
            else:
                stored_slot = Hardware().slot  # Stored data omits defaults.
            if stored_slot != self.hardware.slot:
                return self._with_chosen("hardware", slot=stored_slot)._prepared_as(stored)

        # Adopt the length of generations, or search again if the stored one cannot be used.
        if self._has_open_timing:
            link_success = stored_hardware.get("link_success")
            # Only the result of a timetable stores a decided `link_success`.
            is_undecided = link_success in (None, "auto", "uniform")
            is_unsupported = link_success == "fitted" and not self._allows_fitting
            if is_undecided or is_unsupported:
                return self._prepared()
            return self._with_chosen("hardware", link_success=link_success)._prepared_as(stored)

        if stored.get("protocols", {}).get("widened") and not self.protocols.widened:
            return self._with_chosen("protocols", widened=True)._prepared_as(stored)

        # Adopt the periods if there is one per demand, and their hyperperiod is within the limit.
        needs_periods = self.limits.rates == "delivered" and self.limits.periods is None
        periods_fit = (
            len(stored_periods) == count_demands(self)
            and math.lcm(*stored_periods) <= self.limits.hyperperiod
        )
        if needs_periods and periods_fit:
            return self._with_periods(stored_periods)
        return self._prepared()

    def cross_check(self) -> Iterator[Issue]:
        """Yield the input errors that involve several fields; see `validation`."""
        # With an open timing, `self.view` would start the search for one.
        has_open_timing = self._has_open_timing
        yield from find_issues(self, lambda: compile_view(self) if has_open_timing else self.view)
