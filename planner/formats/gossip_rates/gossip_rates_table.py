"""The exchange rate of each edge, one line per edge.

A row has the two workers, the exchanges per second (per unit of time without `message_size`),
the cost and duration of an exchange, and the edge's share of all exchanges. For `fdla` and
`fmmc` it has weights instead. Dropped and unused edges have rate zero.
"""

# The CSV form:
#
#     a,b,rate,cost,duration,share
#     w0,w1,0.75,1.0,1.0,0.75
#     w1,w2,0.25,1.0,1.0,0.25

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

    solution = planned(result, instance)
    view, names = solution.view, solution.names
    total = float(abs(solution.all_rates).sum())  # Weights may be negative.

    rows = []
    for (a, b), rate, cost, duration in zip(
        view.ends.tolist(),
        solution.all_rates.tolist(),
        view.cost.tolist(),
        view.duration.tolist(),
        strict=True,
    ):
        share = rate / total if total else 0.0
        rows.append((names[a], names[b], rate, cost, duration, share))

    value_column = "weight" if solution.is_synchronous else "rate"
    header = ("a", "b", value_column, "cost", "duration", "share")
    if path.suffix == ".json":
        edges = [dict(zip(header, row, strict=True)) for row in rows]
        return write_json(path, {"unit": view.unit, "nodes": names, "edges": edges})

    has_units = view.unit == "1/s" and not solution.is_synchronous
    return write_csv(path, header, rows, {"rate": "1/s", "duration": "s"} if has_units else None)
