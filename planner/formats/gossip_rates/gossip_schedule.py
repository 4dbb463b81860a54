"""A periodic schedule: the pairs of workers that exchange in each slot.

Rates become one matching per slot; prefer that to random clocks if workers are busy more than half
of the time. A fixed matrix is one slot, and its CSV form has the column `weight`. For
`fastest_mixing` on up to 400 workers, the export replays the planned slots, and warns if they miss
the plan's time to agree.

For SGD with one exchange per step, use `pairs=greedy`. Each of its 2 x `length` slots pairs the
workers whose models differ most, on the plan's edges but not at its rates.

The JSON form has `nodes` (in rank order), `slots`, `weights` (parallel to `slots`) and, up to 2,000
workers, `error_after`: the relative mean squared error after each slot. A period takes
`lockstep_period` if each slot waits for its busiest worker. For rates, `lockstep_lambda_2` is the
algebraic connectivity in lockstep, and `largest_error` the rounding error of an edge's share.
"""

# The CSV form:
#
#     slot,a,b
#     0,w0,w1
#     0,w2,w3
#     1,w1,w2
#
# The plan gives each edge either a rate of pairwise exchanges or, if it `is_synchronous`, a weight
# in one averaging matrix that all workers apply at once. `solution.used` has the indices of the
# edges in use, and `solution.rate` their rates or weights. `instance.view` and `solution.view` are
# the network as arrays, with the same edges; the latter numbers the workers by rank, as `names`
# does. The algebraic connectivity (lambda_2) is that of the Laplacian of the rates.

from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.accounting import note
from planner.formats.csv_file import write_csv
from planner.formats.format import Format, Target
from planner.formats.options import Options

if TYPE_CHECKING:
    from planner.formats.gossip_rates.gossip.planned import PlannedRates
    from planner.models.base.arrays import IntArray
    from planner.models.gossip_rates.instance import GossipRates
    from planner.models.gossip_rates.view import NetworkView
    from planner.results.result import Result

FORMAT = Format(
    name="gossip-schedule",
    summary="A cyclic gossip schedule: the pairs of workers in each slot, as CSV or JSON.",
    problems=("gossip_rates",),
    suffixes=(".csv", ".json"),
    write="planner.formats.gossip_rates.gossip_schedule:write",
    check="planner.formats.gossip_rates.gossip.planned:planned",
    options={
        "length": "for rates: exchanges of the busiest worker per period (default: 32, or four "
        "per matching of the plan if that is more)",
        "pairs": "for rates: `planned` (default), or `greedy`, for one-peer SGD",
    },
    target=Target(
        program="torch.distributed",
        loaded_in=("PyTorch 2.16.0",),
        test="test_gossip_loops.py::test_six_ranks_have_the_stated_errors",
        note="The manual's function has the stated errors over gloo; NCCL was not run.",
    ),
)
MAX_ERROR_NODES = 2_000
"""Most workers for which `error_after` is written; it needs a dense matrix."""
LOCKSTEP_SHARE = 0.9
"""Share of the plan's algebraic connectivity below which the export warns."""
_UNPACED = (
    "A schedule rounds the rates and sets no pace, so its exchanges may violate `constraints`."
)
_GREEDY = "Greedy pairs are for plain SGD; the plan's rates and momentum constants do not apply."
_NO_GAIN = "Greedy pairs do no better here, so the slots follow the planned rates."
_ROUNDED = "the shares of the matchings are rounded. Raise the option `length`"
_WAITING = (
    "workers wait for the end of each slot. Solve with `budget.matching: true` for rounds that run "
    "as planned"
)
_UNEQUAL = "workers wait for the slowest link of each slot"
_RANDOM = "The plan's time is guaranteed only for exchanges that are drawn at random."


def write(result: "Result", instance: "GossipRates", path: Path, options: Options) -> list[Path]:
    """Write the slots; the JSON form also says what they achieve."""
    import numpy as np

    from planner.formats.gossip_rates.gossip.planned import planned, write_json
    from planner.formats.gossip_rates.gossip.slots import errors_after, periodic
    from planner.models.constraints.fields import constraints_of
    from planner.models.gossip_rates.evaluation.constraints import round_times
    from planner.models.gossip_rates.view import exchange_times
    from planner.solvers.gossip_rates.search.rounds import greedy_pairs

    solution = planned(result, instance)
    view, names = instance.view, solution.names
    length = options.whole("length", 32, least=1, most=100_000)
    is_greedy = options.choice("pairs", ("planned", "greedy"), "planned") == "greedy"
    if is_greedy and constraints_of(instance):
        raise options.refuse("pairs", "greedy pairs ignore `constraints`", "Leave it out.")
    if is_greedy and (reason := greedy_pairs.refuses(view)):
        fix = "Leave it out, or solve with `objective: fastest_mixing` and only `budget.node: 1`."
        raise options.refuse("pairs", reason, fix)

    # Each slot is a list of edges, by their indices in `view`.
    if solution.is_synchronous:
        slots = [solution.used.tolist()]
        weights = [solution.rate.tolist()]
    else:
        slots = periodic(solution, length if "length" in options else None)
        if is_greedy:
            # A plan in rounds gives every exchange the duration of a whole round. Greedy slots
            # differ in length, so they need each edge's own duration.
            view = replace(view, duration=exchange_times(instance))
            greedy = greedy_pairs.better_slots(view, solution.used, slots, length)
            note(_GREEDY if greedy else _NO_GAIN, is_warning=not greedy)
            slots = greedy or slots
        weights = [[0.5] * len(slot) for slot in slots]  # Two workers average their models.

    ranks_of_edge = solution.view.ends  # Shape (edges, 2).
    pairs = [[[names[a], names[b]] for a, b in ranks_of_edge[slot].tolist()] for slot in slots]
    exchanges = np.bincount([edge for slot in slots for edge in slot], minlength=view.edges)

    # In lockstep, every slot lasts until its busiest worker has finished.
    period = sum(float(round_times(view, slot).max()) for slot in slots)
    values: dict[str, object] = {
        "nodes": names,
        "slots": pairs,
        "weights": weights,
        # How often each edge is used in one period.
        "times": exchanges.tolist(),
        "lockstep_period": period,
    }

    if not solution.is_synchronous:
        largest_error, connectivity = _lockstep_quality(solution, exchanges, period)
        values |= {"largest_error": largest_error, "lockstep_lambda_2": connectivity}
        if constraints_of(instance):
            note(_UNPACED, is_warning=True)
        if not is_greedy:
            _warn_of_slow_mixing(result, instance, slots, connectivity)

    if path.suffix != ".json":
        rows = ((slot, a, b) for slot, slot_pairs in enumerate(pairs) for a, b in slot_pairs)
        if not solution.is_synchronous:
            return write_csv(path, ("slot", "a", "b"), rows)
        weighted = ((*row, weight) for row, weight in zip(rows, weights[0], strict=True))
        return write_csv(path, ("slot", "a", "b", "weight"), weighted)

    if view.nodes <= MAX_ERROR_NODES:
        values["error_after"] = errors_after(solution, slots, weights)
    return write_json(path, values)


def _lockstep_quality(
    solution: "PlannedRates", exchanges: "IntArray", period: float
) -> tuple[float, float]:
    """Return the largest error in an edge's share of all exchanges, and the algebraic connectivity.

    `exchanges` has, for every edge of the network, its number of exchanges in one period.
    """
    from planner.models.gossip_rates.laplacian.eigenvalues import fiedler

    planned_share = solution.all_rates / solution.all_rates.sum()
    share_error = abs(exchanges / exchanges.sum() - planned_share)
    connectivity, _ = fiedler(solution.view.nodes, solution.ends, exchanges[solution.used] / period)
    return float(share_error.max()), connectivity


def _warn_of_slow_mixing(
    result: "Result", instance: "GossipRates", slots: list[list[int]], connectivity: float
) -> None:
    """Warn if the schedule misses the plan's time or connectivity."""
    from planner.solvers.gossip_rates.search.rounds.cycle import can_replay, replayed_time

    view = instance.view
    if can_replay(instance):
        _warn_of_missed_time(result, view, replayed_time(instance, slots))
        if view.is_matching:  # The replay covers the rounding, and no worker has to wait.
            return
    elif view.is_matching and instance.objective == "fastest_mixing":
        note(f"This schedule is too large to replay, and may miss the time to agree. {_RANDOM}")

    promised = result.metrics.get("lambda_2")
    if isinstance(promised, float) and connectivity < LOCKSTEP_SHARE * promised:
        if view.is_matching:  # The plan itself runs in rounds, so only rounding can slow it down.
            cause = _ROUNDED
        elif len(set(view.duration[view.usable].tolist())) > 1:
            cause = _UNEQUAL  # Planned rounds would all last as long as the slowest link needs.
        else:
            cause = _WAITING
        note(
            f"In lockstep the algebraic connectivity is {connectivity:.3g} instead of the plan's "
            f"{promised:.3g}, as {cause}."
        )


def _warn_of_missed_time(result: "Result", view: "NetworkView", replayed: float) -> None:
    """Warn if the workers agree later in the replay than the plan predicts."""
    from planner.models.base.quantities import DURATION
    from planner.models.base.readable import readable

    def worded(time: float) -> str:
        return readable(time, DURATION) if view.unit == "1/s" else f"{time:,.0f} time units"

    promised = result.metrics.get("consensus_time")
    if isinstance(promised, float) and replayed > promised:
        note(
            f"This schedule misses the plan's time to agree: from the worst start and within the "
            f"budget, it takes {worded(replayed)} instead of {worded(promised)}. {_RANDOM}"
        )
