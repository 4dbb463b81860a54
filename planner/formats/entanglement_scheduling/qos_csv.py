"""One line per demand with its fidelity, success probability, jitter and rate.

Times are in seconds, and rates are per second. The columns are:

- `demand`, `from`, `to`, `min_fidelity`, `rate`: the request.
- `admitted`: `True` or `False`. A rejected demand has none of the values below.
- `protocol_slots`: the length of one repetition of the protocol, in slots.
- `repetitions`: the number of repetitions in a cycle of the schedule.
- `start_jitter`, `delivery_jitter`: the largest deviation from the period between consecutive
  starts, and between the ends of consecutive attempts, even failed ones.
- `response_time`: the longest time from the start of a period to a delivery.
- `fidelity`: the end-to-end fidelity **without** decoherence and gate noise.
- `fidelity_decohered`: the fidelity with both, which is that of the delivered pairs.
- `margin`: `fidelity_decohered` minus `min_fidelity`.
- `success`: the probability that an attempt delivers a pair.
- `delivered_rate`: the expected rate of delivered pairs.
- `repetitions_for_90_percent`: the fewest repetitions that deliver a pair with that probability.
- `scheduled_rate`: the rate of attempts.
- `lanes`: the parallel attempts in a repetition.
- `confidence`: the probability that the requested pairs arrive within the demand's `window`.
- `pair_gap_deviation`: the standard deviation of the time between consecutive delivered pairs.

The last seven columns repeat earlier ones, with the unit in the heading: `rate [1/s]`,
`delivered_rate [1/s]`, `scheduled_rate [1/s]`, `start_jitter [s]`, `delivery_jitter [s]`,
`response_time [s]` and `pair_gap_deviation [s]`.

An unknown value is an empty cell. Of the values after `admitted`, standing reservations have only
`fidelity_decohered`, `margin` and `delivered_rate`.
"""

# The table begins like this:
#
#     demand,from,to,min_fidelity,rate,admitted,...
#     d0,a,c,0.8,6.25,True,...

from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.csv_file import write_csv
from planner.formats.format import Format
from planner.formats.options import Options

if TYPE_CHECKING:
    from planner.models.entanglement_scheduling.instance import EntanglementScheduling
    from planner.results.result import Result

FORMAT = Format(
    name="qos-csv",
    summary="Fidelity, success probability, jitter, response time and rate of every demand.",
    problems=("entanglement_scheduling",),
    suffixes=(".csv",),
    write="planner.formats.entanglement_scheduling.qos_csv:write",
)
_UNITS = {
    **dict.fromkeys(("rate", "delivered_rate", "scheduled_rate"), "1/s"),
    **dict.fromkeys(
        ("start_jitter", "delivery_jitter", "response_time", "pair_gap_deviation"), "s"
    ),
}


def write(
    result: "Result", instance: "EntanglementScheduling", path: Path, options: Options
) -> list[Path]:
    """Write one line per demand, times in seconds; raises `CapabilityError` without a schedule."""
    from planner.formats.entanglement_scheduling.quantum.planned import schedule_of
    from planner.models.entanglement_scheduling.plan import ReservationPlan
    from planner.models.entanglement_scheduling.reporting.report import quality_table

    plan = result.plan
    if not isinstance(plan, ReservationPlan):
        plan = schedule_of(result, instance).plan
    table = quality_table(instance.view, plan)  # A dictionary per demand, by column name.

    # Readers of this table know `admitted` as `True` and `False`.
    rows = ({**row, "admitted": str(row["admitted"])}.values() for row in table)
    header = table[0].keys()
    return write_csv(path, header, rows, _UNITS)
