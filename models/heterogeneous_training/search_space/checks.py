"""Feasibility checks of a plan's parallelism degrees: framework rules, GPU alignment, `search`."""

from collections.abc import Iterator, Sequence

from planner.models.base.evaluation import Violation
from planner.models.costs.layout import FSDP, Layout
from planner.models.heterogeneous_training.costs.degrees import Degrees, block_gpus
from planner.models.heterogeneous_training.costs.network import Place
from planner.models.heterogeneous_training.input.frameworks import broken_rules
from planner.models.heterogeneous_training.view import View


def _violated(view: View, layout: Layout) -> dict[str, str]:
    """Return the field of each rule that a layout breaks, by the rule's text."""
    rules = broken_rules(view.transformer, view.prices.sequence, layout)
    return {rule.text: rule.field for rule in rules if rule.is_broken}


def impossible(view: View, layout: Layout) -> Iterator[Violation]:
    """Yield the rules that no framework can waive; such a layout's costs are undefined."""
    for text, field in _violated(view, layout.with_recipe(framework="other")).items():
        yield Violation(code="stages-malformed", constraint=field, where=text)


def unsupported(view: View, layouts: Sequence[Layout]) -> Iterator[Violation]:
    """Yield the rules of the instance's framework that the layouts of a plan break."""
    broken = {text: field for x in set(layouts) for text, field in _violated(view, x).items()}
    for text, field in sorted(broken.items()):
        yield Violation(code="framework-unsupported", constraint=field, where=text)


def misplaced(view: View, layout: Layout, place: Place) -> str | None:
    """Return why the groups of a layout do not fit the GPUs of a stage, or `None`."""
    block = int(block_gpus(layout))
    for cluster, first, replicas in place.parts:
        name = view.clusters[cluster].name
        if not view.prices.can_run(cluster, layout):
            return f"groups of {block} GPUs do not fit evenly into the nodes of {name}"
        if first % block or replicas * place.tensor % block:
            return f"its GPUs in {name} do not begin and end at multiples of {block}"
    return None


def not_offered(view: View, degrees: Degrees) -> Iterator[Violation]:
    """Yield a violation for each CP, EP, sharding or loss option that `search` excludes."""
    ranges, tensor = view.ranges, degrees.tensors[0]
    replicas, group = degrees.data * degrees.context, degrees.shard_group
    if group is None:
        allows_group = degrees.sharding not in FSDP or ranges.offers_full_sharding(replicas)
    else:
        allows_group = group in ranges.shard_groups and ranges.offers_hybrid(group, tensor)
    allows_expert_tensor = degrees.expert_tensor in ranges.expert_tensors and (
        ranges.offers_expert_tensor(degrees.expert_tensor, tensor)
    )
    sharding = "sharding" if view.search.sharded_optimizer is None else "sharded_optimizer"
    for name, value, is_offered in (
        ("context", degrees.context, degrees.context in ranges.contexts),
        ("expert", degrees.expert, degrees.expert in ranges.experts),
        ("expert_tensor", degrees.expert_tensor, allows_expert_tensor),
        (sharding, f"sharding `{degrees.sharding}`", degrees.sharding in ranges.shardings),
        ("shard_group", group or replicas, allows_group),
    ):
        if not is_offered:
            where = f"{value} is not allowed by `search`"
            yield Violation(code="outside-search", constraint=f"search.{name}", where=where)
    if degrees.loss_chunks not in (None, *ranges.loss_chunks):
        where = f"{degrees.loss_chunks} chunks are not offered"
        yield Violation(code="outside-search", constraint="training.loss_chunks", where=where)
