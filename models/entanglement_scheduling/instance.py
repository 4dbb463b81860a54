"""The instance of entanglement scheduling: its fields, with what is computed from them."""

import functools
from collections.abc import Iterator
from typing import Any, Self

from planner.models.base.errors import Issue
from planner.models.entanglement_scheduling.demands import has_fractional_periods
from planner.models.entanglement_scheduling.faults import find_faults
from planner.models.entanglement_scheduling.input.fields import Fields
from planner.models.entanglement_scheduling.view import View, compile_view


class EntanglementScheduling(Fields):
    """Admit demands for entangled pairs, choose a repeater protocol for each, and schedule them.

    Repetition k of a demand with period p and protocol length c starts in [k p, (k + 1) p - c]; no
    node ever uses more qubits than it has.
    """

    @functools.cached_property
    def view(self) -> View:
        """Everything as arrays; offers of protocols are computed on first use."""
        return compile_view(self)

    def _named_figures(self) -> dict[str, Any]:
        if (profile := self.hardware.profile) is None:
            return {}
        return {"hardware": self.hardware.model_copy(update={"nv_profile": profile})}

    def summary(self) -> str:
        """Return one line that counts nodes, links and demands."""
        graph = self.topology.graph()
        what = {"demands": "demands", "tasks": "tasks", "random": "random demands"}
        wanted = f"{len(self.view.demands)} {what[self.workload.kind]}"
        return f"{len(graph.nodes)} nodes, {len(graph.links)} links, {wanted}"

    def corrected(self) -> Self:
        """Return the instance with periods rounded down, where that changes anything.

        There is no opting out: a period that is rounded up misses its rate.
        """
        if self.limits.rates is not None or not has_fractional_periods(self):
            return self
        limits = self.limits.model_copy(update={"rates": "scheduled"})
        return self.model_copy(update={"limits": limits})

    def cross_check(self) -> Iterator[Issue]:
        """Yield faults that concern several entities; see `faults`."""
        yield from find_faults(self, lambda: self.view)
