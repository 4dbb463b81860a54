"""The constants of accelerated asynchronous gossip (A2CiD2) for a plan.

chi1 = 1 / lambda_2 and chi2 = max R_e / 2 give eta = 1 / (2 sqrt(chi1 chi2)), alpha = 1/2 and
alpha_tilde = sqrt(chi1 / chi2) / 2 (Nabli, Belilovsky, Oyallon 2023, arXiv 2306.08289).
"""

from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format
from planner.formats.options import Options
from planner.models.base.errors import CapabilityError

if TYPE_CHECKING:
    from planner.models.gossip_rates.instance import GossipRates
    from planner.results.result import Result

FORMAT = Format(
    name="a2cid2",
    summary="The A2CiD2 constants (eta, alpha, alpha_tilde, chi1, chi2) and the edge rates.",
    problems=("gossip_rates",),
    suffixes=(".json",),
    write="planner.formats.gossip_rates.a2cid2:write",
)


def write(result: "Result", instance: "GossipRates", path: Path, options: Options) -> list[Path]:
    """Write the constants; times are in seconds, or in the unit of the rates."""
    from planner.formats.gossip_rates.gossip.planned import planned, write_json
    from planner.models.gossip_rates.evaluation.decay import constants

    found = planned(result, instance, rates=True)
    try:
        figures = constants(found.view.nodes, found.ends, found.rate)
    except ValueError:
        raise CapabilityError(
            "the rates leave the network disconnected, so the constants are undefined"
        ) from None
    edges = [
        {"a": found.names[a], "b": found.names[b], "rate": rate}
        for (a, b), rate in zip(found.ends.tolist(), found.rate.tolist(), strict=True)
    ]
    values = {
        "unit": found.view.unit,
        "chi1": figures.chi1,
        "chi2": figures.chi2,
        "eta": figures.eta,
        "alpha": figures.alpha,
        "alpha_tilde": figures.alpha_tilde,
        "guaranteed_rate": figures.guaranteed_rate,
        "total_rate": float(found.rate.sum()),
        "edges": edges,
    }
    return write_json(path, values)
