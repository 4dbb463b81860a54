"""Predicted times and gains of flow plans, against packet simulation in ns-3.

Each question has one server of eight NICs on each of three leaves, and links of 400 Gbit/s. The
default plan and tuned ECMP are replayed in unchanged ns-3.37, with one TCP connection per subflow
or queue pair. Simulated times are means over three seeds, which draw the hash and the order in
which connections start. A gain is ECMP's time over the plan's, minus one. The findings name each
question that keeps less than half of its predicted gain.

The same routes and hashes run on two kinds of NIC. A *FIFO* NIC has one queue, which marks its own
packets. A *round-robin* NIC serves its connections in turn and marks nothing, so this variant
hardly exercises congestion control. The first eight questions and the FIFO NICs were fixed before
the first run. **The round-robin NICs and the long ring were chosen after the first results.**

Predictions are the busiest link's times, as a mean over many hashes or *for the hashes drawn* by
the seeds. For uneven flows, `planner solve` states the gain under fair sharing instead. The rings
send 5.2 MB per flow and step, and the long ring 21 MB.

Times are transfer times, without NCCL's start-up. Each distinct step runs once from a cold start,
with a handshake. The transport is DCTCP without loss, and acknowledgements have priority. Links
carry the payload rate that the planner assumes, so its efficiency of 90 % is not tested. Neither
are RoCE's DCQCN and PFC, packet spraying, or pipelined steps.

## Running it

This needs a C++ compiler and Debian's `libns3-dev`. The driver is `tests/peers/ns3_replay.py`.
"""

import itertools
import statistics
import tempfile
from typing import Any, NamedTuple

import numpy as np

import planner as pl
from benchmarks.support.formatting import number, percent, section, table
from planner.solvers.flow_splitting.baselines.queue_pairs import tune_queue_pairs
from tests.peers.ns3_replay import (
    BusiestLink,
    Replay,
    Simulator,
    compile_driver,
    leaf_spine_instance,
    slow_link,
)

LEAVES, NICS = 3, 8
SEEDS = range(3)
LONG_RING = "long ring on 6 spines"
DRAWN, FIFO, ROUND_ROBIN = "for the hashes drawn", "FIFO", "round-robin"


class Times(NamedTuple):
    """Transfer times in seconds."""

    plan: float
    ecmp: float

    @property
    def gain(self) -> float:
        return self.ecmp / self.plan - 1


class Outcome(NamedTuple):
    predicted: Times
    by_seed: list[Times]

    @property
    def simulated(self) -> Times:
        return Times(*map(statistics.mean, zip(*self.by_seed, strict=True)))

    @property
    def is_denied(self) -> bool:
        return self.simulated.gain < self.predicted.gain / 2


def questions() -> dict[str, dict[str, Any]]:
    """Return the instances by name."""

    def ask(workload: dict[str, Any], spines: int = 8, **fabric: Any) -> dict[str, Any]:
        workload = {"routes": "per_flow"} | workload
        return leaf_spine_instance(workload, nics=NICS, leaves=LEAVES, spines=spines, **fabric)

    ring = {"collective": {"operation": "all_reduce", "size": "1 GB"}}
    long_ring = {"collective": {"operation": "all_reduce", "size": "4 GB"}}
    partly_pinned = ring | {"routes": "per_target_or_ecmp"}
    failure = {"failed_links": [["leaf0", "spine0"]]}
    return {
        "ring": ask(ring),
        "all-to-all": ask({"collective": {"operation": "all_to_all", "size": "8 MB"}}),
        "ring on 6 spines": ask(ring, spines=6),
        "ring on 7 spines, partly pinned": ask(partly_pinned, spines=7),
        "ring with a failed link": ask(ring, **failure),
        "ring with a failed link, partly pinned": ask(partly_pinned, **failure),
        "ring with a link at half rate": ask(ring, **slow_link("200 Gbit/s")),
        "uneven flows on 4 spines": ask({"flows": _uneven_flows()}, spines=4),
        LONG_RING: ask(long_ring, spines=6),
    }


def _uneven_flows() -> list[dict[str, str]]:
    """Return a flow of 0.3 to 5 MB from each GPU to the same GPU of each other server."""
    rng = np.random.default_rng(0)
    flows = []
    for source, target in itertools.permutations(range(LEAVES), 2):
        for gpu in range(NICS):
            size = f"{rng.integers(300, 5000)} kB"
            flows.append({"from": f"g-{source}/{gpu}", "to": f"g-{target}/{gpu}", "size": size})
    return flows


def measure(replays: dict[str, Replay], data: dict[str, Any]) -> dict[str, Outcome]:
    """Solve a question, and time its plan and tuned ECMP in each replay with each seed."""
    instance = pl.load(data)
    result = pl.solve(instance)
    tuning = tune_queue_pairs(instance)

    outcomes = {}
    for variant, replay in replays.items():
        by_seed = []
        for seed in SEEDS:
            plan_time = replay.plan_time(instance, result.plan, seed)
            by_seed.append(Times(plan_time, replay.ecmp_time(instance, tuning, seed)))
        outcomes[variant] = Outcome(Times(result.value, tuning.time), by_seed)
    return outcomes


def report(*, quick: bool, repeats: int) -> str:
    """Return the findings and tables; with `quick`, for the first question only."""
    del repeats  # Nothing is timed.
    asked = itertools.islice(questions().items(), 1 if quick else None)
    with tempfile.TemporaryDirectory() as folder:
        program = compile_driver(folder)
        replays = {
            DRAWN: BusiestLink(),
            FIFO: Simulator(program),
            ROUND_ROBIN: Simulator(program, round_robin=True),
        }
        measured = {name: measure(replays, data) for name, data in asked}

    parts = []
    for nic in (FIFO, ROUND_ROBIN):
        fixed = {name: outcomes[nic] for name, outcomes in measured.items() if name != LONG_RING}
        parts.append(findings(fixed, nic))
    times = [_times(measured, "plan", "the plan"), _times(measured, "ecmp", "tuned ECMP")]
    return "\n\n".join([*parts, _gains(measured), *times])


def findings(outcomes: dict[str, Outcome], nic: str) -> str:
    """Return a list with the errors of the times, and each gain that the simulation denies."""
    denied = {name: outcome for name, outcome in outcomes.items() if outcome.is_denied}
    plan_ratios = [each.simulated.plan / each.predicted.plan for each in outcomes.values()]
    ecmp_ratios = [each.simulated.ecmp / each.predicted.ecmp for each in outcomes.values()]
    lines = [
        f"- With {nic} NICs, at least half of the predicted gain over tuned ECMP remains in "
        f"{len(outcomes) - len(denied)} of the first {len(outcomes)} questions. "
        f"Plans take {number(min(plan_ratios))} to "
        f"{number(max(plan_ratios))} times their predicted time, and tuned ECMP "
        f"{number(min(ecmp_ratios))} to {number(max(ecmp_ratios))} times."
    ]
    for name, outcome in denied.items():
        lines.append(
            f"- With {nic} NICs, the gain of the {name} is {percent(outcome.simulated.gain)} "
            f"instead of {percent(outcome.predicted.gain)}."
        )
    return "\n".join(lines)


def _gains(measured: dict[str, dict[str, Outcome]]) -> str:
    rows = []
    for name, outcomes in measured.items():
        drawn = outcomes[DRAWN]
        row = [name, percent(drawn.predicted.gain), percent(drawn.simulated.gain)]
        for nic in (FIFO, ROUND_ROBIN):
            by_seed = [times.gain for times in outcomes[nic].by_seed]
            spread = f"{percent(min(by_seed))} to {percent(max(by_seed))}"
            row += [percent(outcomes[nic].simulated.gain), spread]
        rows.append(row)
    columns = "question", "predicted", DRAWN, FIFO, "by seed", ROUND_ROBIN, "by seed"
    return section("Gain over tuned ECMP", table(columns, rows))


def _times(measured: dict[str, dict[str, Outcome]], field: str, routing: str) -> str:
    variants = DRAWN, FIFO, ROUND_ROBIN
    rows = []
    for name, outcomes in measured.items():
        times = [outcomes[DRAWN].predicted, *(outcomes[variant].simulated for variant in variants)]
        rows.append((name, *(number(1000 * getattr(pair, field)) for pair in times)))
    columns = "question", "predicted", *variants
    return section(f"Transfer times of {routing} in ms", table(columns, rows))
