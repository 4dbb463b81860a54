"""Matchings and their activation probabilities, for MATCHA's runtime.

`share` sums to 1, for one matching per round. `activation` is for independently activated
matchings: the shares, scaled so that the most frequent matching is always active.
"""

from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format
from planner.formats.options import Options

if TYPE_CHECKING:
    from planner.models.gossip_rates.instance import GossipRates
    from planner.results.result import Result

FORMAT = Format(
    name="matcha",
    summary="MATCHA-style matchings as lists of rank pairs, with the share of rounds of each.",
    problems=("gossip_rates",),
    suffixes=(".json",),
    write="planner.formats.gossip_rates.matcha:write",
)


def write(result: "Result", instance: "GossipRates", path: Path, options: Options) -> list[Path]:
    """Write matchings whose shares are the plan."""
    from planner.formats.gossip_rates.gossip.levels import matchings
    from planner.formats.gossip_rates.gossip.planned import planned, write_json

    found = planned(result, instance, rates=True)
    parts = matchings(found)
    pairs = [[found.view.ends[edge].tolist() for edge in edges] for edges, _ in parts]
    weights = [weight for _, weight in parts]
    total, most = sum(weights), max(weights)
    values = {
        "nodes": found.names,
        "matchings": pairs,
        "share": [weight / total for weight in weights],
        "activation": [weight / most for weight in weights],
    }
    return write_json(path, values)
