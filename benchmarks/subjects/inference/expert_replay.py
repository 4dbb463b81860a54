"""Expert load balancers on recorded routing: plan on past windows, score on the next one.

Each policy starts from vLLM's contiguous placement and carries its own forward. **Max / mean** is
the busiest GPU's load over the mean load, both summed over the unseen steps and the layers;
replicas share tokens evenly. A **move** is an expert that a GPU must receive. Moves and CPU time
are means per call. **A peer's column holds three ratios, ours over the peer's: max / mean, moves
and CPU time. A ratio above 1 is a loss.** No GPU is involved, and each case runs once.

topoplan runs as in its plug-ins. The EPLB of vLLM and of SGLang, and vLLM-Ascend's STAIR, run their
own code with its defaults on the last window, as in their engines. "With history", vLLM's EPLB and
STAIR get all the windows that ours keeps, equally weighted. Our search was tuned on other layers
of the same recordings; two rules were also checked on all layers of shifting traffic on 32 GPUs.

- **Traffic**: 23 layers of DeepSeek-V3/R1, with 33, 9, 2 and 1 slots per GPU. A window is one of
  eight recordings that SGLang published (sgl-project/sglang#6353), each the total of a run, with
  Poisson noise. Steady traffic repeats one recording, changing traffic switches between prefill
  and decode every four windows, and shifting traffic takes all eight in turn. A window is
  **settled** if its traffic is that of the two before; that column has our worst ratio of
  max / mean to the better engine's EPLB.
- **Sizes** (layers x experts) and **depth**: four calls that alternate between prefill and decode,
  on those layers repeated and cut to size. The move limit, 13 % of the replicas, binds only us.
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
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from importlib.metadata import version
from typing import Any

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
from benchmarks.support.driver import table
from benchmarks.support.replay_cases import Replay
from planner.plugins.balancer import Balancer

OURS = "topoplan"
ENGINES = {"vLLM's EPLB": eplb, "SGLang's EPLB": sglang_eplb}
PACKAGES = "vLLM", "SGLang", "vLLM-Ascend"

Policy = Callable[[np.ndarray, np.ndarray, Layout], np.ndarray]
"""Maps the latest window and the current placement to the next placement."""


@dataclass
class Score:
    """Sums over the rounds and layers of a replay, computed without the planner's evaluator."""

    peak_load: float = 0.0
    mean_load: float = 0.0
    moves: int = 0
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
        self.moves += sum(len(set(new) - set(old)) for old, new in slots)


Scores = Mapping[str, Mapping[str, Score]]
"""By case and policy."""


def report(*, quick: bool, repeats: int) -> str:
    """Replay every case. `repeats` is ignored: the placements are the same in every run."""
    for name in (balancers.EPLB, balancers.SGLANG_EPLB, balancers.STAIR):
        engine_module(name)
    warm_up = next(replay_cases.traffic_cases(quick=True))
    compare([warm_up])
    sizes = compare(replay_cases.size_cases(quick=quick))
    depths = compare(replay_cases.depth_cases(quick=quick))
    shallow, deep = (scores[OURS] for scores in depths.values())
    parts = (
        ", ".join(f"{package} {version(package)}" for package in PACKAGES) + ".",
        tabulate("traffic", compare(replay_cases.traffic_cases(quick=quick))),
        tabulate("size", sizes, with_mean=True),
        tabulate("depth", depths),
        f"Ten times the layers have {deep.balance / shallow.balance:.3f} times the max / mean, "
        f"and take {deep.seconds / shallow.seconds:.1f} times as long.",
        tabulate("further case", compare(replay_cases.further_cases(quick=quick))),
    )
    return "\n\n".join(parts)


def compare(cases: Iterable[Replay]) -> Scores:
    """Replay each case with each policy."""
    return {
        case.name: {name: replay(case, policy) for name, policy in _policies(case)}
        for case in cases
    }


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
    yield "EPLB with history", with_history(eplb)
    if case.with_stair:
        yield "STAIR", Stair(len(slots))
        yield "STAIR with history", with_history(Stair(len(slots)))


def tabulate(title: str, scores: Scores, *, with_mean: bool = False) -> str:
    """Return a table of our scores and their ratios to each peer's, with a row for each case."""
    rows = [{title: case, **_cells(by_policy)} for case, by_policy in scores.items()]
    if with_mean:
        ratios = [_ratios(by_policy) for by_policy in scores.values()]
        means = {peer: np.mean([case[peer] for case in ratios], axis=0) for peer in ratios[0]}
        rows.append({title: "mean"} | {peer: _cell(*mean) for peer, mean in means.items()})
    columns = tuple(max(rows, key=len))
    return table(columns, [[row.get(column, "") for column in columns] for row in rows])


def _cells(scores: Mapping[str, Score]) -> dict[str, str]:
    ours = scores[OURS]
    cells = {
        "max / mean": f"{ours.balance:.3f}",
        "moves": f"{ours.moves / ours.calls:,.0f}",
        "CPU s": _rounded(ours.seconds / ours.calls),
    }
    cells |= {peer: _cell(*ratios) for peer, ratios in _ratios(scores).items()}
    if ours.settled_peaks:
        best = np.min([scores[engine].settled_peaks for engine in ENGINES], axis=0)
        cells["worst settled window"] = f"{(ours.settled_peaks / best).max():.3f}"
    return cells


def _ratios(scores: Mapping[str, Score]) -> dict[str, np.ndarray]:
    """Return our balance, moves and time over those of each peer."""
    values = {name: np.array([x.balance, x.moves, x.seconds]) for name, x in scores.items()}
    return {peer: values[OURS] / theirs for peer, theirs in values.items() if peer != OURS}


def _cell(balance: float, moves: float, seconds: float) -> str:
    return f"{balance:.3f}, {_rounded(moves)}, {_rounded(seconds)}"


def _rounded(value: float) -> str:
    """Return two significant digits, without an exponent."""
    return np.format_float_positional(value, precision=2, fractional=False, trim="-")
