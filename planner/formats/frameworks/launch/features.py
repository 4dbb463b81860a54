"""What a plan may use that not every launch file can express, and the `--set` that avoids it."""

from collections.abc import Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, Literal, NamedTuple

from planner.formats.frameworks.obstacles import Obstacle

if TYPE_CHECKING:
    from planner.formats.frameworks.launch.ranks import Launch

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


class Feature(NamedTuple):
    """Something beyond equal degrees of tensor, pipeline and data parallelism."""

    name: FeatureName
    is_used: bool
    is_searched: bool
    """Whether another plan of the instance might use it."""
    obstacle: Obstacle


def features_of(launch: "Launch") -> list[Feature]:
    """Return all features, with whether the plan and its search have them."""
    return [
        *_stage_features(launch),
        *_model_features(launch),
        *_software_features(launch),
        *_fine_tuning_features(launch),
    ]


def limit(is_used: bool, what: str, *changes: str, is_fatal: bool = True) -> Feature:
    """Return what a fork of Megatron-LM lacks; every refusal names the changes that avoid it."""
    return Feature("software", is_used, True, Obstacle(what, changes, is_fatal=is_fatal))


slowdown = partial(limit, is_fatal=False)
"""A limit that the files can get round, with another time or memory."""


def dividing(field: str, degree: int, count: int, what: str, most: int | None = None) -> Feature:
    """Return the limit that a degree must divide a count; the next one is to be at `most`."""
    divisors = ",".join(str(x) for x in range(1, (most or count) + 1) if count % x == 0)
    what = f"a {field} degree that does not divide the {count} {what}"
    return limit(count % degree > 0, what, f"search.{field}=[{divisors}]")


def head_limit(launch: "Launch", tensor: int) -> Iterator[Feature]:
    """Yield the limit on TP if a search can exceed it: no fork replicates key-value heads."""
    if launch.model and (heads := launch.model.effective_key_value_heads) < max(8, tensor):
        yield dividing("tensor", tensor, heads, "key-value heads")


def lacks_common_rdma(launch: "Launch", clusters: Sequence[int]) -> bool:
    """Return whether NCCL would choose RDMA for a group that only TCP can connect."""
    nics = [launch.nic(clusters[0], tuple(clusters)), *(launch.nic(at, (at,)) for at in clusters)]
    between, *inside = (nic is not None and nic.protocol != "tcp" for nic in nics)
    return any(inside) and not between


def _stage_features(launch: "Launch") -> list[Feature]:
    plan, search = launch.plan, launch.view.search
    stages = plan.stages
    return [
        Feature(
            "tensor",
            len({stage.tensor for stage in stages}) > 1,
            "tensor" in search.per_stage,
            Obstacle("a TP degree per stage (supported by FlagScale)", ("search.per_stage=[]",)),
        ),
        Feature(
            "recompute",
            len({stage.recompute for stage in stages}) > 1,
            "recompute" in search.per_stage,
            Obstacle("recomputation per stage (supported by Galvatron)", ("search.per_stage=[]",)),
        ),
        Feature(
            "selective",
            any(stage.recompute == "selective" for stage in stages),
            search.is_pinned or "selective" in launch.view.recomputes,
            Obstacle("selective recomputation", ("search.recompute=[none,full]",)),
        ),
        Feature(
            "interleave",
            plan.interleave > 1,
            launch.may_widen or max(search.interleave) > 1,
            Obstacle("an interleaved schedule", ("search.interleave=1",)),
        ),
        Feature(
            "mixed",
            any(len(stage.hosts) > 1 for stage in stages),
            len(launch.view.clusters) > 1 and search.mixed_stages is not False,
            Obstacle("a stage in several clusters", ("search.mixed_stages=false",)),
        ),
        Feature(
            "spread",
            bool(plan.spread),
            bool(search.spread_stages),
            Obstacle("stages spread over nodes", ("search.spread_stages=false",)),
        ),
        Feature(
            "warmup",
            launch.first.extra_warmup > 0,
            search.extra_warmup > 0,
            Obstacle("a deeper warm-up than that of 1F1B", ("search.extra_warmup=0",)),
        ),
        Feature(
            "hierarchy",
            any(stage.ring and stage.ring.is_hierarchical for stage in launch.costs.stages),
            launch.view.training.collectives != "flat",
            Obstacle("a hierarchical reduction of gradients", ("training.collectives=flat",)),
        ),
    ]


def _model_features(launch: "Launch") -> list[Feature]:
    layout, model, search = launch.layout(), launch.model, launch.view.search
    has_model = model is not None
    offers_fsdp = search.sharding is None or {"gradients", "parameters"} & set(search.sharding)
    may_shard = search.is_pinned or bool(offers_fsdp)
    return [
        Feature(
            "context",
            layout.context > 1,
            has_model and (search.is_pinned or search.context != (1,)),
            Obstacle("context parallelism", ("search.context=1",)),
        ),
        Feature(
            "fsdp",
            layout.zero_stage > 1,
            has_model and search.sharded_optimizer is None and may_shard,
            Obstacle("FSDP", ("search.sharding=optimizer",)),
        ),
        Feature(
            "experts",
            bool(model and (model.moe_layers or model.prediction_layers)),
            False,
            Obstacle(
                "experts or multi-token prediction layers",
                advice="export `megatron` for such a model",
            ),
        ),
    ]


def _software_features(launch: "Launch") -> Iterator[Feature]:
    layout = launch.layout()
    settings = (
        ("precision", "bf16", layout.recipe.precision != "bf16"),
        ("overlap_tensor", "false", layout.recipe.overlap_tensor),
        ("cuda_graphs", "none", layout.recipe.cuda_graphs != "none"),
        ("native_loss", "true", layout.recipe.native_loss is False),
        ("recompute_modules", "[]", bool(layout.recipe.recompute_modules)),
    )
    for field, default, is_set in settings:
        obstacle = Obstacle(f"`training.{field}`", (f"training.{field}={default}",))
        yield Feature("software", is_set, False, obstacle)


def _fine_tuning_features(launch: "Launch") -> Iterator[Feature]:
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
    for field, default, is_set in settings:
        obstacle = Obstacle(f"`training.{field}`", (f"training.{field}={default}",))
        yield Feature("fine_tuning", is_set, False, obstacle)
    obstacle = Obstacle("Muon", ("training.optimizer=adamw",))
    yield Feature("muon", recipe.optimizer == "muon", False, obstacle)
