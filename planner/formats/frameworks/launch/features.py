"""What a plan may use that not every launch file can express, and the `--set` that avoids it.

An export refuses a plan that uses a feature which its framework lacks. The refusal lists the
changes for solving again. These also exclude the features that this plan does not use, but that the
search might choose next time, so that one further solve is enough.

A `Launch` is the plan that is being exported, with its instance. Its `model` is `None` if the
instance gives only profiles of the layers. In its `search`, each field lists the choices for the
solver, and `None` stands for the default choices.
"""

from collections.abc import Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, Literal, NamedTuple

from planner.formats.frameworks.obstacles import Obstacle

if TYPE_CHECKING:
    from planner.formats.frameworks.launch.ranks import Launch
    from planner.models.heterogeneous_training.input.machines import Nic

FeatureName = Literal[
    "tensor",
    "recompute",
    "selective",
    "interleave",
    "mixed",
    "spread",
    "warmup",
    "hierarchy",
    "context",
    "fsdp",
    "experts",
    "software",
    "fine_tuning",
    "muon",
]

_FSDP_SHARDINGS = frozenset({"gradients", "parameters"})
_USUAL_MAX_TENSOR = 8
"""The largest TP degree that a search is expected to choose: the GPUs of a usual node."""


class Feature(NamedTuple):
    """Something beyond equal degrees of tensor, pipeline and data parallelism."""

    name: FeatureName
    is_used: bool
    """Whether the plan uses it."""
    is_searched: bool
    """Whether another plan of the instance might use it."""
    obstacle: Obstacle
    """Its name in a refusal, and the values of `--set` that avoid it."""


def features_of(launch: "Launch") -> list[Feature]:
    """Return all features, with whether the plan and its search have them."""
    return [
        *_stage_features(launch),
        *_model_features(launch),
        *_software_features(launch),
        *_fine_tuning_features(launch),
    ]


def limit(is_used: bool, what: str, *changes: str, is_fatal: bool = True) -> Feature:
    """Return a feature, described by `what`, that a fork of Megatron-LM lacks.

    It always counts as searched, so that every refusal names the `changes` that avoid it.
    """
    obstacle = Obstacle(what, changes, is_fatal=is_fatal)
    return Feature("software", is_used=is_used, is_searched=True, obstacle=obstacle)


slowdown = partial(limit, is_fatal=False)
"""A limit despite which the job would start, but with another time or memory than predicted."""


def dividing(field: str, degree: int, count: int, what: str, most: int | None = None) -> Feature:
    """Return the limit that the `degree` in `search.<field>` must divide a `count` of `what`.

    The suggested change lists the divisors of `count`, up to `most`.
    """
    largest = most or count
    divisors = ",".join(str(size) for size in range(1, largest + 1) if count % size == 0)
    text = f"a {field} degree that does not divide the {count} {what}"
    return limit(count % degree > 0, text, f"search.{field}=[{divisors}]")


def head_limit(launch: "Launch", tensor: int) -> Iterator[Feature]:
    """Yield the limit that the TP degree must divide the key-value heads, if these are few.

    The limit exists because no fork of Megatron-LM replicates key-value heads.
    """
    if launch.model is None:
        return
    heads = launch.model.effective_key_value_heads
    if heads < max(_USUAL_MAX_TENSOR, tensor):
        yield dividing("tensor", tensor, heads, "key-value heads")


def lacks_common_rdma(launch: "Launch", clusters: Sequence[int]) -> bool:
    """Return whether NCCL would choose RDMA for a group that only TCP can connect."""
    # `nic(a, members)` is cluster a's NIC on the fabric that joins `members`, or `None` without
    # one.
    nic_between = launch.nic(clusters[0], tuple(clusters))
    nics_within = [launch.nic(cluster, (cluster,)) for cluster in clusters]
    return any(map(_has_rdma, nics_within)) and not _has_rdma(nic_between)


def _has_rdma(nic: "Nic | None") -> bool:
    return nic is not None and nic.protocol != "tcp"


def _stage_features(launch: "Launch") -> list[Feature]:
    """Return the features of the pipeline's stages and schedule."""
    plan, search = launch.plan, launch.view.search
    stages = plan.stages

    # A pinned search allows a single layout, as in some stored results of `planner train`. Solving
    # again widens it, so any choice that is searched by default may then appear. `may_widen` is
    # true whenever solving again may search more layouts than this instance lists.
    return [
        Feature(
            "tensor",
            is_used=len({stage.tensor for stage in stages}) > 1,
            is_searched="tensor" in search.per_stage,
            obstacle=Obstacle(
                "a TP degree per stage (supported by FlagScale)", ("search.per_stage=[]",)
            ),
        ),
        Feature(
            "recompute",
            is_used=len({stage.recompute for stage in stages}) > 1,
            is_searched="recompute" in search.per_stage,
            obstacle=Obstacle(
                "recomputation per stage (supported by Galvatron)", ("search.per_stage=[]",)
            ),
        ),
        Feature(
            "selective",
            is_used=any(stage.recompute == "selective" for stage in stages),
            is_searched=search.is_pinned or "selective" in launch.view.recomputes,
            obstacle=Obstacle("selective recomputation", ("search.recompute=[none,full]",)),
        ),
        Feature(
            "interleave",
            is_used=plan.interleave > 1,
            is_searched=launch.may_widen or max(search.interleave) > 1,
            obstacle=Obstacle("an interleaved schedule", ("search.interleave=1",)),
        ),
        Feature(
            "mixed",
            is_used=any(len(stage.hosts) > 1 for stage in stages),
            is_searched=len(launch.view.clusters) > 1 and search.mixed_stages is not False,
            obstacle=Obstacle("a stage in several clusters", ("search.mixed_stages=false",)),
        ),
        Feature(
            "spread",
            is_used=bool(plan.spread),
            is_searched=bool(search.spread_stages),
            obstacle=Obstacle("stages spread over nodes", ("search.spread_stages=false",)),
        ),
        Feature(
            "warmup",
            is_used=launch.first.extra_warmup > 0,  # `first` is the first stage.
            is_searched=search.extra_warmup > 0,
            obstacle=Obstacle("a deeper warm-up than that of 1F1B", ("search.extra_warmup=0",)),
        ),
        Feature(
            "hierarchy",
            # `ring` describes the stage's reduction of gradients, if it has one.
            is_used=any(stage.ring and stage.ring.is_hierarchical for stage in launch.costs.stages),
            is_searched=launch.view.training.collectives != "flat",
            obstacle=Obstacle(
                "a hierarchical reduction of gradients", ("training.collectives=flat",)
            ),
        ),
    ]


def _model_features(launch: "Launch") -> list[Feature]:
    """Return the features that need a description of the model, and not only profiles."""
    layout, model, search = launch.layout(), launch.model, launch.view.search
    has_model = model is not None
    lists_fsdp = search.sharding is None or not _FSDP_SHARDINGS.isdisjoint(search.sharding)
    # A pinned search, which allows a single layout, returns to the defaults when solving again.
    may_shard = search.is_pinned or lists_fsdp

    # An explicit `sharded_optimizer` limits the search to ZeRO-0 and ZeRO-1.
    searches_fsdp = has_model and may_shard and search.sharded_optimizer is None
    return [
        Feature(
            "context",
            is_used=layout.context > 1,
            is_searched=has_model and (search.is_pinned or search.context != (1,)),
            obstacle=Obstacle("context parallelism", ("search.context=1",)),
        ),
        Feature(
            "fsdp",
            is_used=layout.zero_stage > 1,  # ZeRO-2 and ZeRO-3 are FSDP.
            is_searched=searches_fsdp,
            obstacle=Obstacle("FSDP", ("search.sharding=optimizer",)),
        ),
        Feature(
            "experts",
            is_used=bool(model and (model.moe_layers or model.prediction_layers)),
            is_searched=False,
            obstacle=Obstacle(
                "experts or multi-token prediction layers",
                advice="export `megatron` for such a model",
            ),
        ),
    ]


def _software_features(launch: "Launch") -> Iterator[Feature]:
    """Yield the settings of the training software that only some frameworks offer."""
    # The recipe holds the values under `training`. Each row has a field, a value that avoids the
    # feature, and whether the plan uses the feature.
    recipe = launch.layout().recipe
    settings = (
        ("precision", "bf16", recipe.precision != "bf16"),
        ("overlap_tensor", "false", recipe.overlap_tensor),
        ("cuda_graphs", "none", recipe.cuda_graphs != "none"),
        ("native_loss", "true", recipe.native_loss is False),
        ("recompute_modules", "[]", bool(recipe.recompute_modules)),
    )
    for field, default, is_used in settings:
        yield _training_field("software", field, default, is_used=is_used)


def _fine_tuning_features(launch: "Launch") -> Iterator[Feature]:
    """Yield the settings for fine-tuning, with rows as in `_software_features`, and then Muon."""
    recipe = launch.layout().recipe
    settings = (
        ("adapter", "null", recipe.adapter is not None),
        ("frozen_precision", "bf16", recipe.frozen_precision != "bf16"),
        ("optimizer", "adamw", recipe.optimizer == "adamw_8bit"),
        ("fused_optimizer", "true", not recipe.fused_optimizer),
        ("loss", "null", recipe.loss is not None),
        ("kernels", "null", recipe.kernels == "eager"),
        ("offload", "none", recipe.offload != "none"),
        ("offload_weights", "false", recipe.offload_weights),
        ("sharded_loading", "false", recipe.sharded_loading),
    )
    for field, default, is_used in settings:
        yield _training_field("fine_tuning", field, default, is_used=is_used)

    obstacle = Obstacle("Muon", ("training.optimizer=adamw",))
    yield Feature("muon", is_used=recipe.optimizer == "muon", is_searched=False, obstacle=obstacle)


def _training_field(name: FeatureName, field: str, default: str, *, is_used: bool) -> Feature:
    """Return a feature that the user sets under `training`, and that its default avoids."""
    obstacle = Obstacle(f"`training.{field}`", (f"training.{field}={default}",))
    return Feature(name, is_used=is_used, is_searched=False, obstacle=obstacle)
