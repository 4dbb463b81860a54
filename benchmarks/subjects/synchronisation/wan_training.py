"""Training over wide-area links: required bandwidth, or compute utilisation.

The baselines are the same simulation in plain Python and, for rings, the sites as listed and a
Christofides tour from networkx, which minimises the sum of the transfer times, not the slowest.
"""

from collections.abc import Iterator
from functools import partial
from itertools import combinations
from pathlib import Path
from typing import Any

import numpy as np

import planner as pl
from benchmarks.support.driver import ROOT
from benchmarks.support.timing import Case, Figure
from planner.models.wan_training.plan import family, plan_of
from planner.models.wan_training.timing import timing_of, transfer_seconds
from planner.models.wan_training.utilisation import grid

INSTANCES = ROOT / "instances" / "wan_training"


def cases(*, quick: bool) -> Iterator[Case]:
    """Yield every case, the smaller sizes first."""
    for model in ["1b"] if quick else ["1b", "10b", "100b"]:
        for method in ["streaming"] if quick else ["dp", "streaming", "overlap"]:
            yield _curve(model, method)
    for periods in [4] if quick else [4, 20]:
        yield _choice(periods)
    for sites in [12] if quick else [12, 20]:
        yield _ring(sites)


def _curve(model: str, method: str) -> Case:
    """The published table: the bandwidth for a utilisation of 0.9 among 50.

    Ours has everything in its time: loading, the bound, the re-check.
    """
    path = INSTANCES / f"streaming_diloco_{model}.yaml"
    contenders = {
        "topoplan": partial(_solve, path, method),
        "plain Python": partial(_plain, path, method),
    }
    return Case("50 bandwidths", f"{model}, {method}", contenders)


def _choice(periods: int) -> Case:
    """All variants of many periods, fragments and precisions at one bandwidth."""
    data = pl.load(INSTANCES / "three_sites.yaml").data()
    data["choices"] |= {
        "inner_steps": list(range(20, 20 + periods)),
        "fragment_layers": [1, 2, 3, 4, 6],
        "outer_bits": [16, 8, 4],
    }
    return Case("best variant", f"{periods} periods", {"topoplan": partial(_solve, data, "auto")})


def _ring(sites: int) -> Case:
    """Utilisation where every pair has a random bandwidth from 0.1 to 10 Gbit/s."""
    rng, data = np.random.default_rng(0), pl.load(INSTANCES / "four_sites.yaml").data()
    data["link"]["between"] = [
        {"a": f"s{a}", "b": f"s{b}", "bandwidth": f"{10 ** rng.uniform(-1, 1):.3f} Gbit/s"}
        for a, b in combinations(range(sites), 2)
    ]
    plan = pl.solve(data).plan
    contenders = {
        "topoplan": partial(_solve, data, "auto"),
        "as listed": partial(_on_ring, data, plan, lambda link: link.sites),
        "networkx tour": partial(_on_ring, data, plan, _tour),
    }
    return Case("ring", f"{sites} sites", contenders)


def _tour(link: Any) -> list[str]:
    """Christofides on the sum of the transfer times."""
    import networkx as nx

    graph = nx.Graph((pair.a, pair.b, {"weight": 1e9 / pair.bandwidth}) for pair in link.between)
    return nx.approximation.christofides(graph)[:-1]


def _on_ring(data: dict[str, Any], plan: Any, order: Any) -> Figure:
    instance = pl.load(data)
    other = plan.model_copy(update={"ring": tuple(order(instance.link))})
    return Figure.of(pl.evaluate(instance, other))


def _solve(source: Path | dict[str, Any], method: str) -> Figure:
    result = pl.solve(source, method)
    return Figure.of(result, str(result.metrics["schedule"]))


def _plain(path: Path, method: str) -> Figure:
    """Play every step of every bandwidth; return the published figure of the curve."""
    instance = pl.load(path)
    plan = plan_of(family(instance, method)[0], instance.model.layers)
    points = grid(instance.search)
    transfers = transfer_seconds(instance, plan, points)
    steps, sends = timing_of(instance, plan).steps, _layers_sent(plan)
    curve = [_play(instance, plan, sends, steps, float(each)) for each in transfers]
    below = np.flatnonzero(np.maximum.accumulate(curve) < instance.target_utilisation)
    return Figure(float(points[below[-1]]), None, "scalar code")


def _layers_sent(plan: Any) -> dict[int, set[int]]:
    found: dict[int, set[int]] = {}
    for fragment, step in enumerate(plan.send_step.tolist()):
        found.setdefault(step, set()).update(np.flatnonzero(plan.fragment == fragment).tolist())
    return found


def _play(
    instance: Any, plan: Any, sends: dict[int, set[int]], steps: int, transfer: float
) -> float:
    layers, time = instance.model.layers, instance.model.step_time
    node, each = time / (3 * layers - 1), transfer / layers
    clock = free = 0.0
    ready: dict[int, dict[int, float]] = {}
    for step in range(1, steps + 1):
        waits = ready.pop(step, {})
        for layer in range(layers):
            clock = max(clock, waits.get(layer, 0.0)) + node
        sent = sends.get((step - 1) % plan.inner_steps + 1, set())
        for layer in reversed(range(layers)):
            clock += 2 * node if layer else node
            if layer in sent:
                free = max(free, clock) + each
                ready.setdefault(step + 1 + plan.overlap_steps, {})[layer] = free
    return steps * time / max([clock, *(end for waits in ready.values() for end in waits.values())])
