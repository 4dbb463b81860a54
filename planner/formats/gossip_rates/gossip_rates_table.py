"""The exchange rate of each edge, one line per edge.

A row has the two workers, the exchanges per second (per unit of time without `message_size`),
the cost and duration of an exchange, and the edge's share of all exchanges. For `fdla` and
`fmmc` it has weights instead. Dropped and unused edges have rate zero.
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
    name="gossip-rates",
    summary=(
        "The gossip rate, cost and share of exchanges of every edge; CSV, or JSON for a .json file."
    ),
    problems=("gossip_rates",),
    suffixes=(".csv", ".json"),
    write="planner.formats.gossip_rates.gossip_rates_table:write",
)


def write(result: "Result", instance: "GossipRates", path: Path, options: Options) -> list[Path]:
    """Write one row per edge."""
    from planner.formats.gossip_rates.gossip.planned import planned, write_json

    found = planned(result, instance)
    view, total = found.view, float(abs(found.every).sum())
    rows = [
        (found.names[a], found.names[b], rate, cost, seconds, rate / total if total else 0.0)
        for (a, b), rate, cost, seconds in zip(
            view.ends.tolist(),
            found.every.tolist(),
            view.cost.tolist(),
            view.duration.tolist(),
            strict=True,
        )
    ]
    head = ("a", "b", "weight" if found.is_synchronous else "rate", "cost", "duration", "share")
    if path.suffix == ".json":
        edges = [dict(zip(head, row, strict=True)) for row in rows]
        return write_json(path, {"unit": view.unit, "nodes": found.names, "edges": edges})
    has_units = view.unit == "1/s" and not found.is_synchronous
    return write_csv(path, head, rows, {"rate": "1/s", "duration": "s"} if has_units else None)
