"""What a placement is worth, as planned and with requests replayed, and which limits it breaks."""

from collections.abc import Iterator
from functools import partial

import numpy as np

from planner.models.base.evaluation import Evaluation, Metric, Objective, Violation
from planner.models.base.measures import Measure
from planner.models.base.quantities import DURATION
from planner.models.model_placement.instance import (
    LIMITS,
    SLACK,
    STATIC,
    TIME,
    ModelPlacement,
    View,
)
from planner.models.model_placement.plan import Placement
from planner.models.model_placement.replay import replay, routed
from planner.models.model_placement.warnings import warnings

VIOLATIONS = {
    "node-memory": ("The resident models of a node do not fit in its memory.", "24 GB in 20 GB"),
    "node-slots": ("A node has more resident models than slots.", "5 adapters, `slots: 4`"),
    "node-host-memory": ("On-demand models do not fit in host memory.", "600 GB in 512 GB"),
    "node-busy": ("A node's utilisation exceeds `limits.busy`.", "0.9 with `busy: 0.8`"),
    "share-without-copy": ("The request shares of a model's copies do not add up to 1.", "no copy"),
    "replicas-missing": ("A model is resident on too few nodes.", "1 with `replicas: 2`"),
    "pin-not-resident": ("A model is not resident on a node of its `pin`.", "`chat` on `gpu0`"),
    "not-loadable": (
        "An on-demand model is pinned, or fits only on other nodes.",
        "70 GB on 24 GB",
    ),
}

_time = partial(Measure, unit=DURATION, is_main=True)
_per_node = partial(Measure, names=lambda instance: instance.view.nodes)
METRICS = {
    "waiting": Measure(
        meaning="Cold-start latency: mean model loading time per request.",
        label="cold-start latency",
        unit=DURATION,
    ),
    "nodes_used": Measure(meaning="Nodes that hold at least one model."),
    "hit_rate": Measure(
        meaning="Fraction of requests that need no model load.", sense="max", is_main=True
    ),
    "busy": _per_node(
        meaning="Fraction of time that each node spends running requests.", label="utilisation"
    ),
    "models_per_batch": _per_node(
        meaning="Expected number of distinct models in a batch, per node."
    ),
    "requests": Measure(meaning="Requests replayed: the trace, or independent samples."),
    "plan_misses": Measure(
        meaning="Model loads in the replay if resident models are evicted last."
    ),
    "lru_misses": Measure(meaning="Model loads in the replay with LRU eviction."),
    "belady_misses": Measure(
        meaning="Model loads with Belady's eviction rule, the minimum for equal sizes."
    ),
    "plan_waiting": _time(
        meaning="Mean cold-start latency in the replay.", label="replayed latency"
    ),
    "lru_waiting": _time(
        meaning="Mean cold-start latency in the replay of this placement with LRU eviction.",
        label="LRU on this placement",
    ),
    "belady_waiting": Measure(
        meaning="Mean cold-start latency in the replay with Belady's rule.",
        label="replayed with Belady",
        unit=DURATION,
    ),
}


def evaluate(instance: ModelPlacement, plan: Placement) -> Evaluation:
    """Return waiting and nodes in use; neither has a value if requests go nowhere."""
    view, nodes = instance.view, len(instance.view.nodes)
    if broken := tuple(malformed(view, plan)):
        return Evaluation(objectives=_objectives(None, None), metrics={}, violations=broken)
    traffic = plan.traffic(view)
    asked = routed(view, plan)
    loads = replay(view, plan, asked)
    replayed: dict[str, float] = {"requests": len(asked)}
    for rule, copies in loads.items():
        replayed[f"{rule}_misses"] = len(copies)
        replayed[f"{rule}_waiting"] = float(plan.load_times(view)[copies].sum() / len(asked))
    local = traffic / np.bincount(plan.node, traffic)[plan.node].clip(1e-300)
    in_batch = 1 - (1 - local) ** instance.batch
    is_static = plan.policy == "static"
    waiting, missed = float(plan.waiting(view).sum()), float(traffic @ (1 - plan.resident))
    if not is_static:
        waiting, missed = replayed["lru_waiting"], replayed["lru_misses"] / replayed["requests"]
    metrics: dict[str, Metric] = {
        "hit_rate": max(0.0, 1 - missed),
        "busy": plan.used(view)[:, TIME].tolist(),
        "models_per_batch": np.bincount(plan.node, in_batch, nodes).tolist(),
    }
    return Evaluation(
        objectives=_objectives(waiting, len(set(plan.node))),
        metrics={**metrics, **replayed},
        violations=tuple(exceeded(view, plan)),
        scope=STATIC if is_static else "eviction by LRU",
        warnings=tuple(warnings(instance, plan, loads["plan" if is_static else "lru"], len(asked))),
    )


def _objectives(waiting: float | None, nodes: int | None) -> tuple[Objective, ...]:
    first = Objective(name="waiting", value=waiting, unit="s")
    return first, Objective(name="nodes_used", value=nodes, unit="1")


def malformed(view: View, plan: Placement) -> Iterator[Violation]:
    """Yield what keeps a plan from serving every request once."""
    shape = partial(Violation, code="plan-shape", constraint="plan")
    ends = {"model": len(view.models) - 1, "node": len(view.nodes) - 1, "resident": 1, "share": 1}
    for name, end in ends.items():
        column = getattr(plan, name)
        if len(column) != len(plan.model) or ((column < 0) | (column > end * SLACK)).any():
            yield shape(where=f"`{name}` needs {len(plan.model)} entries from 0 to {end}")
            return
    if len(set(zip(plan.model, plan.node, strict=True))) < len(plan.model):
        yield shape(where="a model has two copies on one node")
    lost = 1 - np.bincount(plan.model, plan.share, len(view.models))
    unserved = partial(Violation, code="share-without-copy", constraint="models")
    for at in np.flatnonzero(abs(lost) > 1e-11):
        yield unserved(where=view.models[at], amount=lost[at])


def exceeded(view: View, plan: Placement) -> Iterator[Violation]:
    """Yield the limits that a well-formed plan breaks."""
    used = plan.used(view)
    for node, resource in np.argwhere(used > view.capacity * SLACK):
        yield Violation(
            code=("node-memory", "node-slots", "node-host-memory", "node-busy")[resource],
            constraint=LIMITS[resource],
            where=view.nodes[node],
            amount=used[node, resource] - view.capacity[node, resource],
            unit=("B", "1", "B", "1")[resource],
        )
    for at in np.flatnonzero(np.bincount(plan.model, plan.resident) < view.replicas):
        yield Violation(code="replicas-missing", constraint="models", where=view.models[at])
    is_met = view.pins[plan.model, plan.node] & (plan.resident == 1)
    if is_met.sum() < np.count_nonzero(view.pins):
        missing = view.pins.copy()
        missing[plan.model[is_met], plan.node[is_met]] = False
        for model, node in np.argwhere(missing):
            where = f"{view.models[model]} on {view.nodes[node]}"
            yield Violation(code="pin-not-resident", constraint="pin", where=where)
    for at in np.flatnonzero(np.isinf(view.cold[plan.model, view.kind[plan.node]]) > plan.resident):
        where = f"{view.models[plan.model[at]]} on {view.nodes[plan.node[at]]}"
        yield Violation(code="not-loadable", constraint="models", where=where)
