"""The constants of accelerated asynchronous gossip (A2CiD2) for a plan.

chi1 = 1 / lambda_2 and chi2 = max R_e / 2 give eta = 1 / (2 sqrt(chi1 chi2)), alpha = 1/2 and
alpha_tilde = sqrt(chi1 / chi2) / 2 (Nabli, Belilovsky, Oyallon 2023, arXiv 2306.08289).
"""

# The file looks like this:
#
#     {"unit": "1/s", "chi1": 0.5, "chi2": 0.5, "eta": 1.0, "alpha": 0.5, "alpha_tilde": 0.5, ...,
#      "edges": [{"a": "w0", "b": "w1", "rate": 1.0}]}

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

    solution = planned(result, instance, needs_rates=True)
    try:
        a2cid2 = constants(solution.view.nodes, solution.ends, solution.rate)
    except ValueError:
        raise CapabilityError(
            "the rates leave the network disconnected, so the constants are undefined"
        ) from None

    edges = [
        {"a": solution.names[a], "b": solution.names[b], "rate": rate}
        for (a, b), rate in zip(solution.ends.tolist(), solution.rate.tolist(), strict=True)
    ]
    values = {
        "unit": solution.view.unit,
        "chi1": a2cid2.chi1,
        "chi2": a2cid2.chi2,
        "eta": a2cid2.eta,
        "alpha": a2cid2.alpha,
        "alpha_tilde": a2cid2.alpha_tilde,
        "guaranteed_rate": a2cid2.guaranteed_rate,
        "total_rate": float(solution.rate.sum()),
        "edges": edges,
    }
    return write_json(path, values)
