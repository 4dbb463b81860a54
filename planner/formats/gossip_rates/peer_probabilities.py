"""Each worker's clock rate and the probability of calling each peer.

Worker i wakes at its clock rate and calls j with probability a_ij / sum_k a_ik. With
`budget.clock`, a_ij is the plan's call rate. Otherwise each worker initiates half of its
exchanges: a_ij = rate_ij / 2.
"""

from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.csv_file import write_csv
from planner.formats.format import Format
from planner.formats.options import Options

if TYPE_CHECKING:
    from planner.models.gossip_rates.instance import GossipRates
    from planner.results.result import Result

FORMAT = Format(
    name="peer-probabilities",
    summary="Each worker's clock rate and its probability of contacting each peer, as JSON or CSV.",
    problems=("gossip_rates",),
    suffixes=(".json", ".csv"),
    write="planner.formats.gossip_rates.peer_probabilities:write",
)


def write(result: "Result", instance: "GossipRates", path: Path, options: Options) -> list[Path]:
    """Write the clock of each worker and the probabilities of its calls."""
    import numpy as np

    from planner.formats.gossip_rates.gossip.planned import planned, write_json

    found = planned(result, instance, rates=True)
    first = found.calls
    both = np.stack([first, found.rate - first], axis=1)
    clock = np.bincount(found.ends.ravel(), both.ravel(), found.view.nodes)
    peers: dict[str, dict[str, float]] = {name: {} for name in found.names}
    for ends, calls in zip(found.ends.tolist(), both.tolist(), strict=True):
        for one, other, often in zip(ends, reversed(ends), calls, strict=True):
            if often > 0:
                peers[found.names[one]][found.names[other]] = often / float(clock[one])
    clocks = dict(zip(found.names, clock.tolist(), strict=True))
    if path.suffix == ".csv":
        # The probabilities give the planned rates only together with each worker's own clock.
        rows = (
            (worker, peer, probability, clocks[worker])
            for worker, each in peers.items()
            for peer, probability in each.items()
        )
        units = {"clock": "1/s"} if found.view.unit == "1/s" else None
        return write_csv(path, ("worker", "peer", "probability", "clock"), rows, units)
    return write_json(path, {"unit": found.view.unit, "clock": clocks, "peers": peers})
