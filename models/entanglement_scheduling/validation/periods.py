"""Validation of `limits.rates`, `limits.periods` and the length of the hyperperiod."""

import math
from collections.abc import Iterator

from planner.models.base.errors import Issue
from planner.models.entanglement_scheduling.compiled.periods import fit_periods
from planner.models.entanglement_scheduling.input.fields import Fields
from planner.models.entanglement_scheduling.input.workload import Tasks
from planner.models.entanglement_scheduling.view import View, count_demands

INPUT_ERRORS = {
    "hyperperiod-too-long": (
        "The schedule repeats after more slots than `limits.hyperperiod`.",
        "tasks with periods of 997 and 1009 slots",
        "Shorten periods as the message says, or raise the limit.",
    ),
    "periods-mismatch": (
        "`limits.rates`, `limits.periods` or `limits.without_lanes` does not suit the workload.",
        "two periods for three demands",
        "Remove the field; the planner then chooses.",
    ),
}

_SHOWN = 6
_MAX_PRINTED_SLOTS = 10**15
"""Longer hyperperiods are not printed in full."""


def find_rate_issues(instance: Fields) -> Iterator[Issue]:
    """Yield `limits.rates`, `periods` and `without_lanes` where the workload cannot have them."""
    rates = instance.limits.rates
    periods = instance.limits.periods
    rejected = instance.limits.without_lanes

    if rates == "delivered" and isinstance(instance.workload, Tasks):
        field, message = "rates", "rigid tasks have no success probability"
    elif periods is not None and rates != "delivered":
        field, message = "periods", "periods can be given only under `limits.rates: delivered`"
    elif periods is not None and len(periods) != (demands := count_demands(instance)):
        field, message = "periods", f"{len(periods)} periods for {demands} demands"
    elif rejected and rates != "delivered":
        field, message = "without_lanes", "demands have lanes only under `limits.rates: delivered`"
    elif rejected and max(rejected) >= count_demands(instance):
        field, message = "without_lanes", f"no demand has the position {max(rejected)}, from 0"
    else:
        return
    fix = f"Remove `limits.{field}`."
    yield Issue(code="periods-mismatch", loc=("limits", field), message=message, fix=fix)


def find_period_issues(view: View) -> Iterator[Issue]:
    """Yield an error if the hyperperiod exceeds its limit, suggesting periods that fit."""
    slots = view.hyperperiod
    limit = view.instance.limits.hyperperiod
    if slots <= limit:
        return

    length = f"{slots} slots" if slots < _MAX_PRINTED_SLOTS else "more than 10^15 slots"
    longest = int(view.period.max())
    if view.counts_pairs:
        # Rates of delivered pairs imply no periods. The planner chooses them within the limit,
        # unless `limits.periods` gives them.
        fix = "Raise `limits.hyperperiod`, or remove `limits.periods`."
    elif longest > limit:
        other = "" if view.is_rigid else " or lengthen `hardware.slot`"
        fix = f"Raise `limits.hyperperiod`{other}; the longest period alone has {longest} slots."
    else:
        # Only tasks get here: their periods are given in slots and are not changed unasked.
        periods = view.period.tolist()
        rounded = fit_periods(periods, limit)
        moved = sorted(set(zip(periods, rounded, strict=True)))
        pairs = [f"{old} to {new}" for old, new in moved if old != new]
        shown = ", ".join(pairs[:_SHOWN]) + (", ..." if len(pairs) > _SHOWN else "")
        fix = (
            f"Raise `limits.hyperperiod`, or shorten periods ({shown} slots), which raises "
            f"their rates; the hyperperiod is then {math.lcm(*rounded)} slots."
        )

    yield Issue(
        code="hyperperiod-too-long",
        loc=("limits", "hyperperiod"),
        message=f"the schedule repeats after {length}, the least common multiple of the periods",
        fix=fix,
    )
