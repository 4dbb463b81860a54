"""A periodic schedule: the pairs of workers that exchange in each slot.

Prefer it to random clocks if workers are busy more than half of the time. The JSON form also
gives the largest rounding error in an edge's share, and the performance in lockstep, where each
slot lasts as long as its slowest exchange: `lockstep_period` and `lockstep_lambda_2`.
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
    name="gossip-schedule",
    summary="A cyclic gossip schedule with one matching of workers per slot, as CSV or JSON.",
    problems=("gossip_rates",),
    suffixes=(".csv", ".json"),
    write="planner.formats.gossip_rates.gossip_schedule:write",
    options={"length": "exchanges of the busiest worker per period (default: 32)"},
)


def write(result: "Result", instance: "GossipRates", path: Path, options: Options) -> list[Path]:
    """Write the slots; the JSON form also says how far rounding moved any edge's share."""
    from planner.formats.gossip_rates.gossip.planned import planned, write_json
    from planner.formats.gossip_rates.gossip.slots import achieved, periodic
    from planner.models.gossip_rates.laplacian.eigenvalues import fiedler

    found = planned(result, instance, rates=True)
    slots = periodic(found, options.whole("length", 32, least=1, most=100_000))
    pairs = [
        [[found.names[a], found.names[b]] for a, b in found.view.ends[slot].tolist()]
        for slot in slots
    ]
    if path.suffix == ".json":
        counts = achieved(found, slots)
        off = abs(counts / counts.sum() - found.every / found.every.sum())
        values = {"slots": pairs, "times": counts.tolist(), "largest_error": float(off.max())}
        period = sum(float(found.view.duration[slot].max(initial=0.0)) for slot in slots)
        mixing, _ = fiedler(found.view.nodes, found.ends, counts[found.used] / period)
        return write_json(path, {**values, "lockstep_period": period, "lockstep_lambda_2": mixing})
    rows = ((slot, a, b) for slot, together in enumerate(pairs) for a, b in together)
    return write_csv(path, ("slot", "a", "b"), rows)
