"""A periodic schedule: the pairs of workers that exchange in each slot.

Rates become one matching per slot; prefer that to random clocks if workers are busy more than half
of the time. A fixed matrix is one slot, and its CSV form has the column `weight`.

For SGD with one exchange per step, use `pairs=greedy`. Each of its 2 x `length` slots pairs the
workers whose models differ most, on the plan's edges but not at its rates.

The JSON form has `nodes` (in rank order), `slots`, `weights` (parallel to `slots`) and, up to 2,000
workers, `error_after`: the relative mean squared error after each slot. A period takes
`lockstep_period` if each slot waits for its busiest worker. For rates, `lockstep_lambda_2` is the
algebraic connectivity in lockstep, and `largest_error` the rounding error of an edge's share.
"""

from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.accounting import note
from planner.formats.csv_file import write_csv
from planner.formats.format import Format, Target
from planner.formats.options import Options

if TYPE_CHECKING:
    from planner.models.gossip_rates.instance import GossipRates
    from planner.results.result import Result

FORMAT = Format(
    name="gossip-schedule",
    summary="A cyclic gossip schedule: the pairs of workers in each slot, as CSV or JSON.",
    problems=("gossip_rates",),
    suffixes=(".csv", ".json"),
    write="planner.formats.gossip_rates.gossip_schedule:write",
    check="planner.formats.gossip_rates.gossip.planned:planned",
    options={
        "length": "for rates: exchanges of the busiest worker per period (default: 32)",
        "pairs": "for rates: `planned` (default), or `greedy`, for one-peer SGD",
    },
    target=Target(
        program="torch.distributed",
        loaded_in=("PyTorch 2.13.0",),
        test="test_gossip_loops.py::test_six_ranks_have_the_stated_errors",
        note="The manual's function has the stated errors over gloo; NCCL was not run.",
    ),
)
ERROR_NODES = 2_000
"""`error_after` needs a dense matrix."""
LOCKSTEP_SHARE = 0.9
"""Share of the plan's algebraic connectivity below which the export warns."""
_GREEDY = "Greedy pairs are for plain SGD; the plan's rates and momentum constants do not apply."
_NO_GAIN = "Greedy pairs do no better here, so the slots follow the planned rates."
_ROUNDED = "the shares of the matchings are rounded. Raise the option `length`"
_WAITING = (
    "workers wait for the end of each slot. Solve with `budget.matching: true` for rounds that run "
    "as planned"
)


def write(result: "Result", instance: "GossipRates", path: Path, options: Options) -> list[Path]:
    """Write the slots; the JSON form also says what they achieve."""
    import numpy as np

    from planner.formats.gossip_rates.gossip.planned import planned, write_json
    from planner.formats.gossip_rates.gossip.slots import errors_after, periodic
    from planner.models.gossip_rates.laplacian.eigenvalues import fiedler
    from planner.models.gossip_rates.laplacian.matrices import node_sums
    from planner.models.gossip_rates.view import exchange_times
    from planner.solvers.gossip_rates.search.rounds import greedy_pairs

    found, view = planned(result, instance), instance.view
    length = options.whole("length", 32, least=1, most=100_000)
    is_greedy = options.choice("pairs", ("planned", "greedy"), "planned") == "greedy"
    if is_greedy and (reason := greedy_pairs.refuses(view)):
        fix = "Leave it out, or solve with `objective: fastest_mixing` and only `budget.node: 1`."
        raise options.refuse("pairs", reason, fix)
    if found.is_synchronous:
        slots, weights = [found.used.tolist()], [found.rate.tolist()]
    else:
        slots = periodic(found, length)
        if is_greedy:
            view = replace(view, duration=exchange_times(instance))
            greedy = greedy_pairs.greedy_slots(view, found.used, 2 * length)
            slots = min(slots, greedy, key=lambda cycle: greedy_pairs.disagreement(view, cycle))
            note(_GREEDY if slots is greedy else _NO_GAIN, is_warning=slots is not greedy)
        elif not ("pairs" in options or result.is_extended or greedy_pairs.refuses(view)):
            note("Plain SGD usually trains faster with `--option pairs=greedy`.", is_warning=False)
        weights = [[0.5] * len(slot) for slot in slots]
    pairs = [
        [[found.names[a], found.names[b]] for a, b in view.ends[slot].tolist()] for slot in slots
    ]
    counts = np.bincount([edge for slot in slots for edge in slot], minlength=view.edges)
    period = sum(float(node_sums(view.nodes, view.ends[x], view.duration[x]).max()) for x in slots)
    values: dict[str, object] = {"nodes": found.names, "slots": pairs, "weights": weights}
    values |= {"times": counts.tolist(), "lockstep_period": period}
    if not found.is_synchronous:
        off = abs(counts / counts.sum() - found.every / found.every.sum())
        mixing, _ = fiedler(view.nodes, found.ends, counts[found.used] / period)
        values |= {"largest_error": float(off.max()), "lockstep_lambda_2": mixing}
        stated = result.metrics.get("lambda_2")
        if not is_greedy and isinstance(stated, float) and mixing < LOCKSTEP_SHARE * stated:
            cause = _ROUNDED if view.is_matching else _WAITING
            note(
                f"In lockstep the algebraic connectivity is {mixing:.3g} instead of the plan's "
                f"{stated:.3g}, as {cause}."
            )
    if path.suffix != ".json":
        rows = ((slot, a, b) for slot, together in enumerate(pairs) for a, b in together)
        if not found.is_synchronous:
            return write_csv(path, ("slot", "a", "b"), rows)
        weighted = ((*row, weight) for row, weight in zip(rows, weights[0], strict=True))
        return write_csv(path, ("slot", "a", "b", "weight"), weighted)
    if view.nodes <= ERROR_NODES:
        values["error_after"] = errors_after(found, slots, weights)
    return write_json(path, values)
