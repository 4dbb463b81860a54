"""The wording of the links in a gossip answer: how many are used, at what rates, and which are not.

`rate` has the exchange rate or averaging weight of every edge. The functions that yield rows give
pairs of a label and a text, which the answer prints below its first sentence.
"""

from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.readable import counted
from planner.models.gossip_rates.evaluation.slow_links import edge_names, subgraph
from planner.models.gossip_rates.input.fields import ACCELERATED, SYNCHRONOUS
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.plan import GossipPlan, MatchingPlan
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.headline import joined, named

MAX_SELECTED = 12
"""Number of selected links up to which all are named."""


def links_in_use(instance: GossipRates, rate: FloatArray) -> str:
    """Return how many links are in use: `all 14 links`, `9 of the 14 links`."""
    used = np.count_nonzero(rate)
    available = instance.view.edges
    # In a complete overlay, any two workers may exchange over a route of several links.
    noun = "route" if instance.overlay == "complete" else "link"
    links = counted(available, noun)
    if used < available:
        return f"{used:,} of the {links}"
    if available == 1:
        return f"the only {noun}"
    return f"both {noun}s" if available == 2 else f"all {links}"


def rate_range(rate: FloatArray) -> str:
    """Return the range of the rates or weights in use: `4.55 to 12.4`."""
    used = rate[rate != 0]
    lowest = _rounded(used.min())
    highest = _rounded(used.max())
    return lowest if lowest == highest else f"{lowest} to {highest}"


def _rounded(value: float) -> str:
    """Return a value with three significant digits and thousands separators."""
    return f"{float(f'{value:.3g}'):,g}"


def overview_rows(instance: GossipRates, rate: FloatArray) -> Iterator[tuple[str, str]]:
    """Yield the selected links, or those with the highest and the lowest rate or weight."""
    used = np.flatnonzero(rate)
    if instance.objective == "edge_selection":
        is_mandatory = instance.view.min_rate[used] > 0
        selected = edge_names(instance, used[~is_mandatory])
        text = named(selected) or "none"
        if 0 < len(selected) <= MAX_SELECTED:
            text = joined([f"`{name}`" for name in selected])
        if is_mandatory.any():
            text += f", beside {counted(int(is_mandatory.sum()), 'mandatory link')}"
        yield "selected", text
        return
    if not len(used):
        return

    # Synchronous averaging has weights in place of rates.
    noun = "weights" if instance.objective in SYNCHRONOUS else "rates"
    if _rounded(rate[used].min()) == _rounded(rate[used].max()):
        yield noun, "the same on every link in use"
        return
    highest, lowest = edge_names(instance, used[[rate[used].argmax(), rate[used].argmin()]])
    yield noun, f"highest on `{highest}`, lowest on `{lowest}`"


def dropped_rows(instance: GossipRates, plan: GossipPlan) -> Iterator[tuple[str, str]]:
    """Yield which links a `gradient_rate` plan drops.

    That objective falls as the largest effective resistance of any link in the network grows.
    Unlike a link with a rate of 0, a dropped link leaves the network, so that its effective
    resistance no longer limits the objective.
    """
    if isinstance(plan, MatchingPlan) or instance.objective != "gradient_rate":
        return
    view = instance.view
    kept = subgraph(view, plan.dropped).usable
    dropped = np.flatnonzero(view.usable & ~kept)
    if len(dropped):
        links = "link" if len(dropped) == 1 else "links"
        yield "dropped", f"the {links} {named(edge_names(instance, dropped))}"


def unused_rows(view: NetworkView, plan: GossipPlan) -> Iterator[tuple[str, str]]:
    """Yield the links without exchanges whose effective resistance still limits the objective."""
    if unused := unused_links(view, plan):
        yield "unused", f"{counted(unused, 'link')}, kept in the network at a rate of 0"


def unused_links(view: NetworkView, plan: GossipPlan) -> int:
    """Count the links that stay in the network at a rate of 0, where that affects the objective."""
    # Only the objectives of gossip with momentum depend on the largest resistance.
    if isinstance(plan, MatchingPlan) or view.objective not in ACCELERATED:
        return 0
    kept = subgraph(view, plan.dropped).usable
    return int((kept & (plan.rate == 0)).sum())
