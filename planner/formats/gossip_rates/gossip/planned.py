"""A gossip plan as a rate per edge between named workers, in the form that all writers read.

A plan gives either a rate of exchanges per edge, or matchings with their shares of the rounds; both
become rates here. Workers are numbered by their rank in a training job. Of the m edges of the
network, the k edges with a non-zero rate are *in use*.
"""

import json
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np

from planner.loading.output import write_file
from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import CapabilityError
from planner.models.gossip_rates.evaluation.objectives import matching_rates
from planner.models.gossip_rates.input.fields import SYNCHRONOUS
from planner.models.gossip_rates.plan import MatchingPlan, RatesPlan
from planner.models.topologies.labels import rank_order

if TYPE_CHECKING:
    from planner.models.gossip_rates.instance import GossipRates
    from planner.models.gossip_rates.view import NetworkView
    from planner.results.result import Result

_MAX_INLINE_ITEMS = 8
"""A longer list or object is written with one item per line."""


@dataclass(frozen=True, slots=True)
class PlannedRates:
    """A plan as rates between named workers."""

    view: "NetworkView"
    """The network as arrays, with its workers renumbered by rank."""
    names: list[str]
    """The workers, in the order of their ranks."""
    plan: RatesPlan | MatchingPlan
    all_rates: FloatArray
    """Rate of each edge of the view, shape (m,)."""
    used: IntArray
    """Indices of the edges in use, ascending, shape (k,)."""

    @property
    def ends(self) -> IntArray:
        """The two workers of each edge in use, shape (k, 2)."""
        return self.view.ends[self.used]

    @property
    def rate(self) -> FloatArray:
        """Rate of each edge in use, shape (k,)."""
        return self.all_rates[self.used]

    @property
    def calls(self) -> FloatArray:
        """The part of each rate that the edge's first worker initiates, shape (k,).

        An instance may limit how many exchanges a worker initiates (its `clock`). The plan then
        says how each rate is divided between the two ends; otherwise each end initiates half.
        """
        plan = self.plan
        if self.view.clock is not None and isinstance(plan, RatesPlan):
            has_call_per_edge = plan.calls.shape == self.all_rates.shape  # `calls` may be empty.
            if has_call_per_edge:
                return np.clip(plan.calls[self.used], 0.0, self.rate)
        return self.rate / 2

    @property
    def is_synchronous(self) -> bool:
        """Whether the values are the weights of an averaging matrix, not rates."""
        return self.view.objective in SYNCHRONOUS


def planned(
    result: "Result", instance: "GossipRates", *, needs_rates: bool = False
) -> PlannedRates:
    """Return the plan of a result, with its workers numbered by rank.

    Raises `CapabilityError` if there is none, or if the caller `needs_rates` and the plan has the
    weights of an averaging matrix instead.
    """
    plan, view = result.plan, instance.view
    if not isinstance(plan, RatesPlan | MatchingPlan):
        raise CapabilityError("the result has no plan, so there is nothing to export")
    # The objectives in `SYNCHRONOUS` are those of synchronous averaging.
    if needs_rates and view.objective in SYNCHRONOUS:
        raise CapabilityError(
            f"a plan for `{view.objective}` has weights, not rates; export `mixing-matrix`"
        )
    all_rates = matching_rates(view, plan) if isinstance(plan, MatchingPlan) else plan.rate

    # The instance numbers its workers as nodes of the topology. Renumber them by rank, in the ends
    # of the edges and in the three limits, which have an entry per worker or are `None`.
    names = instance.topology.names()
    node_of_rank = rank_order(names)
    rank_of_node = np.argsort(node_of_rank)
    limits = {name: getattr(view, name) for name in ("concurrency", "clock", "nic_time")}
    by_rank = {name: limit[node_of_rank] for name, limit in limits.items() if limit is not None}

    return PlannedRates(
        view=replace(view, ends=rank_of_node[view.ends], **by_rank),
        names=[names[node] for node in node_of_rank],
        plan=plan,
        all_rates=all_rates,
        used=np.flatnonzero(all_rates),
    )


def write_json(path: Path, values: dict[str, Any]) -> list[Path]:
    """Write an object, long lists one entry per line; return the file written."""
    members = [f"{json.dumps(key)}: {_laid_out(value)}" for key, value in values.items()]
    return write_file(path, "{\n " + ",\n ".join(members) + "\n}\n")


def _laid_out(value: Any) -> str:
    if isinstance(value, list) and len(value) > _MAX_INLINE_ITEMS:
        return "[\n  " + ",\n  ".join(_inline(item) for item in value) + "\n ]"
    if isinstance(value, dict) and len(value) > _MAX_INLINE_ITEMS:
        members = [f"{json.dumps(key)}: {_inline(item)}" for key, item in value.items()]
        return "{\n  " + ",\n  ".join(members) + "\n }"
    return _inline(value)


def _inline(value: Any) -> str:
    return json.dumps(value, ensure_ascii=False, allow_nan=False)
