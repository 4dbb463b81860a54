"""Expert load balancers on recorded routing.

Each balancer plans on past windows and is scored on the next one. It starts from vLLM's contiguous
placement and carries its own forward. **Max / mean** is the busiest GPU's load over the mean load,
both summed over the unseen steps and the layers; replicas share tokens evenly. A **move** is an
expert that a GPU must receive. The engines copy layer by layer, so the copying lasts as long as the
**peak moves**: those of each layer's busiest receiver, summed over the layers. Moves and CPU time
are means per call. No GPU is involved, and times are those of one run, or for sizes, windows and
depths the fastest of three.

As in vLLM and SGLang, the balancers get DeepSeek's 8 groups of experts. If the nodes divide them,
each group is on one node, from the first placement on. STAIR takes no groups, so its cases have
none.

topoplan runs as in its plug-ins. The EPLB of vLLM and of SGLang, and vLLM-Ascend's STAIR, run their
own code with its defaults on the last window, as in their engines. "With history", vLLM's EPLB and
STAIR get all the windows that ours keeps, equally weighted. Our search was tuned on other layers
of the same recordings; two rules were also checked on all layers of shifting traffic on 32 GPUs.

- **Traffic**: 23 layers of DeepSeek-V3/R1, with 33, 9, 2 and 1 slots per GPU. A window is one of
  eight recordings that SGLang published (sgl-project/sglang#6353), each the total of a run, with
  Poisson noise. Steady traffic repeats one recording, changing traffic switches between prefill
  and decode every four windows, and shifting traffic takes all eight in turn. A window is
  **settled** if its traffic is that of the two before.
- **Sizes** (layers x experts) and **depth**: four calls that alternate between prefill and decode,
  on those layers repeated and cut to size. The move limit, 13 % of the replicas, binds only us.
- **SGLang's window**: the same calls on 58 x 256 experts, with 1,000 Poisson steps per window.
  SGLang stops serving while it plans, whereas vLLM by default plans in the background. Neither
  EPLB's sum of the steps nor our copy of them from the GPU is timed.
- **Further cases**: DeepSeek's shifting traffic on 32 GPUs, with a full history of Poisson steps,
  and on as few layers as STAIR's time allows. Granite 3.1 1B has 6 layers of 32 experts on 8 GPUs.
  Its windows have 16 batches of 4 requests from a drifting mixture of code, licences and Chinese,
  and no request that is planned on is scored. A policy sees the batches, as in SGLang and
  vLLM-Ascend, or their total, as in vLLM.

## Running it

[Data sets](../data_sets.md#experts) lists the sources of the outside data.

```sh
tests/peers/run server_flags # builds .peers/vllm, with vLLM, SGLang and vLLM-Ascend
export PLANNER_DATA=FOLDER OPENBLAS_NUM_THREADS=1
.peers/vllm/bin/python -m benchmarks expert_replay --record
```

This needs no GPU and takes about five minutes, half of them in STAIR. It reads two files in
`FOLDER`:

- `expert_windows/deepseek_windows.npz` holds eight arrays (29 layers x 256 experts), five of
  prefill and then three of decode. They are the MoE layers 1, 3, ..., 57 of the recordings in
  `attachment_ep_statistics.zip` (sgl-project/sglang#6353), with each row scaled to 1,000,000
  tokens. The recordings state no licence.
- `expert_windows/granite_requests.npz` holds `code`, `legal` and `chinese` (21 requests x 12 layers
  x 32 experts). They are the top-8 counts of every second router of
  ibm-granite/granite-3.1-1b-a400m-instruct on prompts of 96 tokens.
"""

import logging
import time
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from importlib.metadata import version
from typing import Any, NamedTuple

import numpy as np

from benchmarks.support import balancers, replay_cases
from benchmarks.support.balancers import (
    Layout,
    Stair,
    engine_module,
    eplb,
    initial_placement,
    sglang_eplb,
)
from benchmarks.support.formatting import Part, findings_first, number, percent, section, table
from benchmarks.support.replay_cases import Replay
from planner.plugins.balancer import Balancer

OURS = "topoplan"
ENGINES = {"vLLM's EPLB": eplb, "SGLang's EPLB": sglang_eplb}
EPLB_WITH_HISTORY = "EPLB with history"
PACKAGES = "vLLM", "SGLang", "vLLM-Ascend"
TIMED_RUNS = 3
COLUMNS = (
    *("case", "balancer", "max / mean", "moves", "peak moves", "CPU ms"),
    *("our load against theirs", "our moves / theirs", "our peak moves / theirs"),
    "our time / theirs",
)

Policy = Callable[[np.ndarray, np.ndarray, Layout], np.ndarray]
"""Maps the latest window and the current placement to the next placement."""


@dataclass
class Score:
    """Sums over the rounds and layers of a replay, computed without the planner's evaluator."""

    peak_load: float = 0.0
    mean_load: float = 0.0
    moves: int = 0
    peak_moves: int = 0
    seconds: float = 0.0
    calls: int = 0
    settled_peaks: list[float] = field(default_factory=list)
    """The peak load of each settled round."""

    @property
    def balance(self) -> float:
        return self.peak_load / self.mean_load

    def add(self, loads: np.ndarray, before: np.ndarray, after: np.ndarray, layout: Layout) -> None:
        """Add one layer's moves, and its loads (steps x experts) under the new placement."""
        gpus, nodes, groups = layout
        experts = loads.shape[1]
        replicas = np.bincount(after, minlength=experts)
        if not replicas.all():
            raise ValueError(f"expert {replicas.argmin()} has no replica")
        # Spreading a group would balance better, at a cost in traffic that is not scored here.
        groups_by_node = after.reshape(nodes, -1) // (experts // groups)
        if groups % nodes == 0 and sum(len(set(held)) for held in groups_by_node) > groups:
            raise ValueError("a group of experts is on several nodes")
        per_gpu = (loads / replicas)[:, after].reshape(len(loads), gpus, -1).sum(axis=2)
        self.peak_load += per_gpu.max(axis=1).sum()
        self.mean_load += per_gpu.mean(axis=1).sum()
        slots = zip(before.reshape(gpus, -1), after.reshape(gpus, -1), strict=True)
        received = [len(set(new) - set(old)) for old, new in slots]
        self.moves += sum(received)
        self.peak_moves += max(received)


class Ratios(NamedTuple):
    """Our score over a peer's. A ratio above 1 is a loss."""

    load: float
    moves: float
    peak_moves: float
    time: float

    @classmethod
    def to(cls, peer: str, scores: Mapping[str, Score]) -> "Ratios":
        ours, theirs = scores[OURS], scores[peer]
        return cls(
            load=ours.balance / theirs.balance,
            moves=ours.moves / theirs.moves,
            peak_moves=ours.peak_moves / theirs.peak_moves,
            time=ours.seconds / theirs.seconds,
        )


Scores = Mapping[str, Mapping[str, Score]]
"""By case and policy."""


def report(*, quick: bool, repeats: int) -> str:
    """Replay every case. `repeats` is ignored: the placements are the same in every run."""
    for name in (balancers.EPLB, balancers.SGLANG_EPLB, balancers.STAIR):
        engine_module(name)
    warm_up = next(replay_cases.traffic_cases(quick=True))
    compare([warm_up])

    parts = (
        traffic_part(compare(replay_cases.traffic_cases(quick=quick))),
        size_part(compare(replay_cases.size_cases(quick=quick), TIMED_RUNS)),
        window_part(compare(replay_cases.window_cases(quick=quick), TIMED_RUNS)),
        _depth_part(compare(replay_cases.depth_cases(quick=quick), TIMED_RUNS)),
        _further_part(compare(replay_cases.further_cases(quick=quick))),
    )
    versions = ", ".join(f"{package} {version(package)}" for package in PACKAGES)
    return f"{findings_first(parts)}\n\nThe balancers are those of {versions}."


def compare(cases: Iterable[Replay], runs: int = 1) -> Scores:
    """Replay each case with each policy, and keep each policy's fastest run."""
    scores = {}
    for case in cases:
        by_policy = defaultdict(list)
        for _ in range(runs):
            for name, policy in _policies(case):
                takes_totals = name in (*ENGINES, EPLB_WITH_HISTORY)
                by_policy[name].append(replay(_with_totals(case) if takes_totals else case, policy))
        scores[case.name] = {
            name: min(own, key=lambda score: score.seconds) for name, own in by_policy.items()
        }
    return scores


def _with_totals(case: Replay) -> Replay:
    """Sum the steps of each window beforehand, since the engines do not spend CPU time on that."""
    return case._replace(seen=[window.sum(axis=0, keepdims=True) for window in case.seen])


def replay(case: Replay, policy: Policy) -> Score:
    """Call a policy once per round, each time with the placement that it last returned."""
    score = Score()
    current = initial_placement(case.seen[0], case.layout) if case.start is None else case.start
    for seen, scored in zip(case.seen, case.scored, strict=True):
        begun = time.process_time()
        placement = policy(seen, current.copy(), case.layout)
        score.seconds += time.process_time() - begun
        earlier_peaks = score.peak_load
        for layer, (before, after) in enumerate(zip(current, placement, strict=True)):
            score.add(scored[:, layer], before, after, case.layout)
        if score.calls in case.settled:
            score.settled_peaks.append(score.peak_load - earlier_peaks)
        score.calls += 1
        current = placement
    return score


def with_history(policy: Policy) -> Policy:
    """Give a policy the steps of as many windows as our plug-ins keep."""
    windows: deque[np.ndarray] = deque(maxlen=Balancer.windows)

    def place(window: np.ndarray, current: np.ndarray, layout: Layout) -> np.ndarray:
        windows.append(window)
        return policy(np.concatenate(windows), current, layout)

    return place


class _RaisingLogger(logging.Logger):
    """The plug-ins log an error and keep the placement; a benchmark must stop instead."""

    def exception(self, *args: Any, **kwargs: Any) -> None:
        raise


def plug_in(max_moves: int | None) -> Policy:
    balancer = Balancer(_RaisingLogger(__name__, logging.WARNING), max_moves=max_moves)
    return lambda window, current, layout: balancer.place(window, current, *layout)


def _policies(case: Replay) -> Iterator[tuple[str, Policy]]:
    slots = initial_placement(case.seen[0], case.layout)
    yield OURS, plug_in(None if case.move_limit is None else round(case.move_limit * slots.size))
    yield from ENGINES.items()
    yield EPLB_WITH_HISTORY, with_history(eplb)
    if case.with_stair:
        yield "STAIR", Stair(len(slots))
        yield "STAIR with history", with_history(Stair(len(slots)))


def traffic_part(scores: Scores) -> Part:
    """Compare load and moves with vLLM's EPLB, and settled windows with the better engine's."""
    settled_ratios = []
    for by_policy in scores.values():
        best = np.min([by_policy[engine].settled_peaks for engine in ENGINES], axis=0)
        settled_ratios.extend(by_policy[OURS].settled_peaks / best)

    note = (
        "In the worst settled window, our load differs from that of the better engine's EPLB by "
        f"{_change(max(settled_ratios))}."
    )
    return Part(_spread("vLLM's EPLB", scores), section("Traffic", tabulate(scores), note))


def size_part(scores: Scores) -> Part:
    """Compare the CPU time with that of both engines' EPLB."""
    vllm, sglang = (
        np.mean([Ratios.to(engine, case).time for case in scores.values()]) for engine in ENGINES
    )
    finding = (
        f"On average over {len(scores)} sizes, we take {number(vllm)} times the CPU time of "
        f"vLLM's EPLB, and {number(sglang)} times that of SGLang's."
    )
    return Part(finding, section("Sizes", tabulate(scores)))


def window_part(scores: Scores) -> Part:
    """Compare the CPU time on SGLang's long windows with that of its EPLB."""
    times = [Ratios.to("SGLang's EPLB", case).time for case in scores.values()]
    finding = (
        f"On SGLang's window of {replay_cases.SGLANG_WINDOW:,} steps, we take {number(min(times))} "
        f"to {number(max(times))} times the CPU time of its EPLB."
    )
    return Part(finding, section("SGLang's window", tabulate(scores)))


def _depth_part(scores: Scores) -> Part:
    shallow, deep = (by_policy[OURS] for by_policy in scores.values())
    finding = f"Ten times the layers take {number(deep.seconds / shallow.seconds)} times as long."
    return Part(finding, section("Depth", tabulate(scores)))


def _further_part(scores: Scores) -> Part:
    finding = " ".join(_spread(peer, scores) for peer in ("STAIR", "STAIR with history"))
    return Part(finding, section("Further cases", tabulate(scores)))


def _spread(peer: str, scores: Scores) -> str:
    """Say how our load and moves compare with a peer's, from the best case to the worst."""
    ratios = [Ratios.to(peer, case) for case in scores.values() if peer in case]
    loads = [each.load for each in ratios]
    moves = [each.moves for each in ratios]
    peak_moves = [each.peak_moves for each in ratios]
    return (
        f"Against {peer} in {len(ratios)} cases, we change the busiest GPU's load by "
        f"{_change(min(loads))} to {_change(max(loads))}, with {number(min(moves))} to "
        f"{number(max(moves))} times the moves. The busiest receivers have "
        f"{number(min(peak_moves))} to {number(max(peak_moves))} times as many."
    )


def tabulate(scores: Scores) -> str:
    """Return a table with a row for each case and balancer."""
    rows = []
    for case, by_policy in scores.items():
        for name, score in by_policy.items():
            totals = score.moves, score.peak_moves, 1e3 * score.seconds
            per_call = [total / score.calls for total in totals]
            own = name, number(score.balance), *map(number, per_call)
            if name == OURS:
                rows.append((case, *own, "", "", "", ""))
            else:
                load, *costs = Ratios.to(name, by_policy)
                rows.append(("", *own, _change(load), *map(number, costs)))
    return table(COLUMNS, rows)


def _change(ratio: float) -> str:
    return percent(ratio - 1, signed=True)
