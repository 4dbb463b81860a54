"""The sequences of recorded expert loads that `expert_replay` plans on and scores."""

import json
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import numpy as np

from benchmarks._balancers import Layout
from benchmarks.driver import DATA

FOLDER = DATA / "expert_windows"
DEEPSEEK = Layout(gpus=32, nodes=4)
UNTUNED_LAYERS = [2, 11, 18, 27]
"""Rows of the DeepSeek recordings. Our search was tuned on rows 0, 5, 10, ..."""
PLANNED, UNSEEN = [0, 3, 6, 7], [1, 2, 4, 5]
"""The recordings of `planned.npz` and of `unseen.npz`."""
STEADY_WINDOWS = 5
GRANITE_WINDOWS = 9
BATCHES_PER_WINDOW = 16
REQUESTS_PER_BATCH = 4


class Replay(NamedTuple):
    """In round i, a policy is given `seen[i]` and scored on `scored[i]`.

    Each window holds tokens (steps x layers x experts).
    """

    name: str
    layout: Layout
    seen: Sequence[np.ndarray]
    scored: Sequence[np.ndarray]
    start: np.ndarray | None = None
    """The first placement, if it is not the one that vLLM starts with."""
    with_stair: bool = True


def recorded_cases(*, quick: bool) -> Iterator[Replay]:
    if not quick:
        planned, unseen = (np.load(FOLDER / f"{x}.npz")["loads"] for x in ("planned", "unseen"))
        saved = json.loads((FOLDER / "current.json").read_text("utf-8"))
        current = np.array(saved["physical_to_logical_map"])
        yield Replay("DeepSeek, 4 windows, then 4 others", DEEPSEEK, [planned], [unseen], current)

    windows = _deepseek()[:, None, UNTUNED_LAYERS[:1] if quick else UNTUNED_LAYERS]
    yield Replay("DeepSeek, 8 windows in turn", DEEPSEEK, windows[:-1], windows[1:])
    grouped = DEEPSEEK._replace(groups=8)
    name = "DeepSeek, groups kept on 4 nodes"
    yield Replay(name, grouped, windows[:-1], windows[1:], with_stair=False)

    rng = np.random.default_rng(0)
    windows = rng.poisson(np.repeat(windows[[0, -1]], STEADY_WINDOWS, axis=0))
    yield Replay("DeepSeek, steady with one switch", DEEPSEEK, windows[:-1], windows[1:])

    with np.load(FOLDER / "granite_requests.npz") as texts:
        requests = np.stack(list(texts.values())).astype(np.int64)
    seen, scored = (_drifting_batches(half, rng) for half in np.array_split(requests, 2, axis=1))
    yield Replay("Granite, drifting texts", Layout(gpus=8), seen[:-1], scored[1:])
    totals = seen.sum(axis=1, keepdims=True)
    yield Replay("Granite, given only totals", Layout(gpus=8), totals[:-1], scored[1:])


def large_case(layers: int, width: int) -> Replay:
    """Repeat DeepSeek's layers, with `width` of them side by side on `width` times the GPUs."""
    recordings = _deepseek()
    rows = np.arange(layers * width) % recordings.shape[1]
    loads = recordings[:, rows].reshape(len(recordings), layers, -1)
    layout = Layout(DEEPSEEK.gpus * width, DEEPSEEK.nodes * width)
    name = f"{layers} x {loads.shape[2]}, {layout.gpus} GPUs"
    return Replay(name, layout, [loads[PLANNED]], [loads[UNSEEN]], with_stair=False)


def _deepseek() -> np.ndarray:
    """Return five prefill and then three decode recordings (recordings x layers x experts)."""
    with np.load(FOLDER / "deepseek_windows.npz") as recordings:
        return np.stack(list(recordings.values())).astype(np.int64)


def _drifting_batches(requests: np.ndarray, rng: np.random.Generator) -> np.ndarray:
    """Draw windows of batches, in which each kind of text dominates in turn.

    `requests` holds tokens (kinds of text x requests x layers x experts).
    """
    kinds, per_kind = requests.shape[:2]
    size = BATCHES_PER_WINDOW, REQUESTS_PER_BATCH
    windows = []
    for phase in np.arange(GRANITE_WINDOWS) / GRANITE_WINDOWS:
        shares = (1 + np.cos(2 * np.pi * (phase - np.arange(kinds) / kinds))) / kinds
        drawn = requests[rng.choice(kinds, size, p=shares), rng.integers(per_kind, size=size)]
        windows.append(drawn.sum(axis=1))
    return np.stack(windows)
