"""Feasibility checks of a plan's parallelism degrees and options.

The layout of a stage, which is its degrees and options, can fail in four ways:

- `impossible`: no framework could run it, for example because a degree does not divide the model.
- `unsupported`: the framework of the instance cannot run it.
- `misplaced`: its process groups do not line up with the stage's GPUs.
- `not_offered`: the instance's `search` excludes one of its values.
"""

from collections.abc import Iterator, Sequence

from planner.models.base.evaluation import Violation
from planner.models.costs.layout import FSDP, Layout
from planner.models.heterogeneous_training.costs.degrees import Degrees, block_gpus
from planner.models.heterogeneous_training.costs.places import Place
from planner.models.heterogeneous_training.input.frameworks import broken_rules
from planner.models.heterogeneous_training.view import View


def _broken_rule_fields(view: View, layout: Layout) -> dict[str, str]:
    """Return the input field of each rule that a layout breaks, keyed by the rule's text."""
    rules = broken_rules(view.transformer, view.prices.sequence, layout)
    return {rule.text: rule.field for rule in rules if rule.is_broken}


def impossible(view: View, layout: Layout) -> Iterator[Violation]:
    """Yield the broken rules that hold in every framework; such a layout has no defined costs."""
    in_any_framework = layout.with_recipe(framework="other")  # It adds no rules of its own.
    for text, field in _broken_rule_fields(view, in_any_framework).items():
        yield Violation(code="stages-malformed", constraint=field, where=text)


def unsupported(view: View, layouts: Sequence[Layout]) -> Iterator[Violation]:
    """Yield the rules of the instance's framework that any of the layouts breaks, each once."""
    field_by_text: dict[str, str] = {}
    for layout in set(layouts):
        field_by_text |= _broken_rule_fields(view, layout)

    for text, field in sorted(field_by_text.items()):
        yield Violation(code="framework-unsupported", constraint=field, where=text)


def misplaced(view: View, layout: Layout, place: Place) -> str | None:
    """Return why the groups of a layout do not fit the GPUs of a stage, or `None` if they do."""
    # In each cluster, the stage must consist of whole blocks. A block is the smallest number of
    # GPUs that splits no TP, CP, EP or HSDP shard group.
    block = int(block_gpus(layout))

    # The stage has one part in each of its clusters: consecutive replicas of `place.tensor` GPUs.
    for cluster, first_gpu, replicas in place.parts:
        name = view.clusters[cluster].name
        if not view.prices.can_run(cluster, layout):
            return f"groups of {block} GPUs do not fit evenly into the nodes of {name}"
        if not view.prices.can_dispatch(cluster, layout):
            return f"DeepEP has no kernels for expert groups of {layout.expert_gpus} GPUs in {name}"

        gpus = replicas * place.tensor
        if first_gpu % block != 0 or gpus % block != 0:
            return f"its GPUs in {name} do not begin and end at multiples of {block}"
    return None


def not_offered(view: View, degrees: Degrees) -> Iterator[Violation]:
    """Yield a violation for each CP, EP, sharding or loss option that `search` excludes."""
    # `ranges` lists the values that the search tries. Its `offers_*` methods add conditions that
    # depend on other degrees. By default, for example, expert TP is either 1 or equal to TP.
    ranges = view.ranges
    tensor = degrees.tensors[0]  # The smallest TP degree of any stage.
    replicas = degrees.data * degrees.context  # CP ranks hold copies of the weights too.

    # Hybrid sharding (HSDP) shards within groups of this many replicas.
    group = degrees.shard_group
    if group is None:  # FSDP then shards over all replicas.
        allows_group = degrees.sharding not in FSDP or ranges.offers_full_sharding(replicas)
    else:
        allows_group = group in ranges.shard_groups and ranges.offers_hybrid(group, tensor)

    allows_expert_tensor = degrees.expert_tensor in ranges.expert_tensors and (
        ranges.offers_expert_tensor(degrees.expert_tensor, tensor)
    )

    # The violation names the field that restricts the sharding: `search.sharded_optimizer` if the
    # user gave it, and else `search.sharding`.
    sharding_field = "sharding" if view.search.sharded_optimizer is None else "sharded_optimizer"

    for field, value, is_offered in (
        ("context", degrees.context, degrees.context in ranges.contexts),
        ("expert", degrees.expert, degrees.expert in ranges.experts),
        ("expert_tensor", degrees.expert_tensor, allows_expert_tensor),
        (sharding_field, f"sharding `{degrees.sharding}`", degrees.sharding in ranges.shardings),
        ("shard_group", group or replicas, allows_group),
    ):
        if not is_offered:
            where = f"{value} is not allowed by `search`"
            yield Violation(code="outside-search", constraint=f"search.{field}", where=where)

    # The loss may be computed in chunks; `None` means that the plan does not choose their number.
    if degrees.loss_chunks not in (None, *ranges.loss_chunks):
        where = f"{degrees.loss_chunks} chunks are not offered"
        yield Violation(code="outside-search", constraint="training.loss_chunks", where=where)
