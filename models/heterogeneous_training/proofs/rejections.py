"""Infeasibility diagnosis: why a configuration is rejected, and why an instance has no plan.

The causes are degrees that do not divide the batch or the model, too little memory, and clusters
without a common fabric. Each reason names the field to change.
"""

import math
from collections import Counter
from collections.abc import Iterator
from itertools import combinations
from typing import NamedTuple

from planner.models.base.evaluation import Reason
from planner.models.base.quantities import MEMORY, SIZE
from planner.models.base.readable import counted, readable
from planner.models.descriptions.job import Recipe
from planner.models.heterogeneous_training.proofs.layouts.infeasibility import (
    closest,
    obstacles,
    out_of_range,
)
from planner.models.heterogeneous_training.proofs.layouts.table import table_of
from planner.models.heterogeneous_training.proofs.profiles.work_bound import (
    memory_shortfalls,
    work_bounds,
)
from planner.models.heterogeneous_training.view import Configuration, View

REASONS = {
    "no-common-fabric": (
        "Nodes that must work together cannot reach each other.",
        "InfiniBand and RoCE without Ethernet",
    ),
    "nothing-fits": ("Every configuration runs out of memory.", "175 billion parameters on 8 GPUs"),
    "no-setting": (
        "No parallelism degrees match the batch, the model and the number of GPUs.",
        "`data: [3]` for a batch of 8",
    ),
}


class Verdict(NamedTuple):
    """Why a configuration is rejected, if it is; the bytes it lacks, and its bound in seconds."""

    config: Configuration
    reason: str | None
    shortfall: float | None = None
    bound: float | None = None


def verdicts(view: View) -> Iterator[Verdict]:
    """Yield a verdict per configuration; of those with too many stages, only the first."""
    for family in view.families():
        degrees = family.data, family.micro_batch, family.interleave
        unable = [
            view.cannot_run(cluster, tensor, family.micro_batch)
            for cluster in view.alive
            for tensor in family.tensors
        ]
        if reason := view.indivisible(family.data, family.micro_batch, 1, 1) or (
            unable and all(unable) and unable[0]
        ):
            yield Verdict(family, reason)
            continue
        bounds = work_bounds(view, family).tolist()
        lacking = memory_shortfalls(view, family, len(bounds)).tolist()
        for stages in view.pipelines:
            config = family._replace(stages=stages)
            reason = view.indivisible(*degrees, stages)
            if stages > len(bounds):
                few = "layers" if stages > view.layers else "GPUs"
                yield Verdict(config, f"there are too few {few} for these degrees")
                break
            if reason:
                yield Verdict(config, reason)
            elif lacking[stages - 1] > 0:
                yield Verdict(config, "out of memory", lacking[stages - 1], bounds[stages - 1])
            else:
                yield Verdict(config, None, None, bounds[stages - 1])


def per_layer_reasons(view: View) -> tuple[Reason, ...]:
    """Return why there is no plan for `profiles`, or under cost model 1."""
    results = list(verdicts(view))
    if any(verdict.reason is None for verdict in results):
        return tuple(_missing_fabrics(view)) or (_no_placement(view),)
    if shortfalls := [
        (verdict.shortfall, verdict.config) for verdict in results if verdict.shortfall
    ]:
        return (_out_of_memory(view, *min(shortfalls)),)
    return tuple(
        Reason(
            code="no-setting",
            constraint="search",
            where=f"{count} of {len(results)} configurations",
            message=f"In these, {reason}. Allow other values in `search`.",
        )
        for reason, count in Counter(verdict.reason for verdict in results).most_common(3)
    )


def layout_reasons(view: View) -> tuple[Reason, ...]:
    """Return why there is no plan under cost model 2."""
    if nearest := closest(table_of(view)):
        lacking, degrees = nearest
        if not lacking and math.isfinite(view.corrections.common_share):
            message = (
                "The remaining plans need about as much memory as one that ran out of it. Add "
                f"nodes, or allow more values in `search`.{_remedies(view.training)}"
            )
            where = str(degrees)
            return (
                Reason(
                    code="nothing-fits", constraint="measurements", where=where, message=message
                ),
            )
        if lacking:
            return _out_of_memory(
                view, lacking, degrees, _remedies(view.training)
            ), *_missing_fabrics(view)
        return tuple(_missing_fabrics(view)) or (_no_placement(view),)
    if view.gpus and not view.most_gpus:
        return tuple(_missing_fabrics(view))
    causes = [(field, text, "all configurations") for field, text in out_of_range(view)]
    if not causes and not len(table_of(view).bounds):
        causes = [(field, text, counted(count, "layout")) for field, text, count in obstacles(view)]
    broken = tuple(
        Reason(
            code="no-setting",
            constraint=field,
            where=where,
            message=f"In these, {text}. Change `{field}`"
            + ("." if field == "search" else ", or allow other values in `search`."),
        )
        for field, text, where in causes
    )
    message = (
        "No configuration meets all of these: enough GPUs, groups that fit the nodes, a layer for "
        "each chunk, and a global batch divisible by DP x micro-batch size (x PP with "
        "interleaving). Allow other values in `search`."
    )
    other = Reason(
        code="no-setting", constraint="search", where="all configurations", message=message
    )
    # A fabric would help only where the GPUs within reach are too few.
    return *(broken or (other,)), *(_missing_fabrics(view) if view.most_gpus < view.gpus else ())


def _remedies(recipe: Recipe) -> str:
    """Return a sentence on the options that would save memory, to append to another one."""
    has_large_state = recipe.adapter is None and recipe.offload == "none"
    has_adamw = has_large_state and recipe.optimizer == "adamw"
    options = {
        "a lower `training.expert_load`": (recipe.expert_load or 1) > 1,
        "`training.loss: fused`": recipe.loss not in (None, "fused"),
        "`training.offload: optimizer`": has_adamw and recipe.master_weights,
        "`training.optimizer: adamw_8bit`": has_adamw,
        "`training.master_weights: false`": has_large_state and recipe.master_weights,
        "`training.adapter: {rank: 16}` (LoRA)": recipe.adapter is None,
        "`training.frozen_precision: nf4` for an adapter (QLoRA)": (
            recipe.frozen_precision == "bf16"
        ),
        "a shorter `model.sequence`": True,
    }
    return f" Or change the job: {', '.join(text for text, helps in options.items() if helps)}."


def _out_of_memory(view: View, lacking: float, config: object, remedies: str = "") -> Reason:
    # Results from before `limits.reserved` give it in GB.
    unit = SIZE if view.given.limits.reserved is None else MEMORY
    message = (
        "Every configuration runs out of memory; the closest is short by at least "
        f"{readable(lacking, unit)} per GPU. Add nodes, or allow more values in `search`.{remedies}"
    )
    return Reason(code="nothing-fits", constraint="clusters", where=str(config), message=message)


def _missing_fabrics(view: View) -> Iterator[Reason]:
    """Yield the clusters, and pairs of them, whose nodes share no fabric."""
    groups = [(cluster,) for cluster in view.alive if view.clusters[cluster].nodes > 1]
    for members in [] if view.sailor_fits else [*groups, *combinations(view.alive, 2)]:
        if view.network.hop(members) is None:
            yield Reason(
                code="no-common-fabric",
                constraint=f"clusters[{members[-1]}].nics",
                where=" and ".join(view.clusters[cluster].name for cluster in members),
                message="Their nodes have no working fabric in common, and every plan needs "
                "one. Give "
                "them all a NIC on the same fabric, such as Ethernet.",
            )


def _no_placement(view: View) -> Reason:
    """Return the reason if some degrees pass the memory bound but cannot be placed."""
    if view.search.every_cluster:
        message = (
            "No feasible plan uses all clusters. Set `search.every_cluster: false`, or allow more "
            "stages."
        )
        return Reason(
            code="no-setting",
            constraint="search.every_cluster",
            where="all clusters",
            message=message,
        )
    message = (
        "Too few GPUs have enough memory for a stage. Add nodes, or allow more values in `search`."
    )
    return Reason(
        code="nothing-fits", constraint="clusters", where="all configurations", message=message
    )
