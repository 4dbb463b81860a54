"""The instance of expert placement: its fields, with what is computed from them."""

import contextlib
import functools
from collections.abc import Iterator
from typing import Any, Self

from planner.models.base.defaults import Default
from planner.models.base.errors import Issue
from planner.models.base.readable import counted
from planner.models.base.sidecar import Sidecar
from planner.models.expert_placement.input import former
from planner.models.expert_placement.input.arrays import InvalidFieldError
from planner.models.expert_placement.input.fields import MOVE_PRICE, Fields, Goal
from planner.models.expert_placement.input.routing import read_routing
from planner.models.expert_placement.validation.checks import find_issues, find_size_issues
from planner.models.expert_placement.validation.unused import unused
from planner.models.expert_placement.view import View, compile_view


def _default_objective(fields: Fields) -> Goal:
    """Return `step_load` for several steps; invalid input is left to `cross_check`."""
    with contextlib.suppress(InvalidFieldError):
        if not fields.workload.risk and not any(find_issues(fields)):
            recording, _, _ = read_routing(fields, fields.model.completed())
            return "step_load" if recording.step_count > 1 else "load"
    return "load"


class ExpertPlacement(Fields):
    """Place the experts of each mixture-of-experts layer, and their replicas, on GPUs."""

    _defaults = (
        Default(path="objective", value=_default_objective, meaning="the peak of every step"),
    )

    def corrected(self) -> Self:
        """Return the instance with its price on moves, and with today's formulas."""
        return former.with_corrections(self._with_move_price())

    def _with_move_price(self) -> Self:
        """Return the instance with `migration.relative_price`, which version 2 sets by default."""
        migration = self.migration
        if not migration or not self.balances or migration.price:
            return self

        price = migration.relative_price
        if price is None and self.schema_version > 1 and not self.limits_moves:
            price = MOVE_PRICE
        if price and "price" in migration.model_fields_set:
            price = 0.0  # Stored data omits `price: 0`, so this field records it.
        priced = migration.model_copy(update={"relative_price": price})
        return self.model_copy(update={"migration": priced})

    @functools.cached_property
    def view(self) -> View:
        """The instance as arrays."""
        return compile_view(self)

    def sidecars(self) -> tuple[Sidecar, ...]:
        """Return the instance's data files, without traversing its inline arrays."""
        work, placement = self.workload, self.migration and self.migration.placement
        arrays = (self.topology.distance, work.trace, work.loads, work.transitions, placement)
        return tuple(array for array in arrays if isinstance(array, Sidecar))

    def _named_figures(self) -> dict[str, Any]:
        return {"model": self.model.completed()} if self.model.name else {}

    def _unused(self) -> Iterator[tuple[str, str]]:
        return unused(self)

    def summary(self) -> str:
        """Return one line that counts layers, experts, GPUs and slots."""
        view = self.view
        return (
            f"{counted(view.layers, 'layer')} of {counted(view.experts, 'expert')}, "
            f"{counted(view.gpus, 'GPU')} with {counted(view.slots, 'slot')} in each layer"
        )

    def cross_check(self) -> Iterator[Issue]:
        """Yield the validation errors that involve several fields; see `validation/`."""
        try:
            yield from list(find_issues(self)) or find_size_issues(self.view)
        except InvalidFieldError as error:
            yield error.issue
