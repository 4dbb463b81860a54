"""The fields of an instance that have no effect, each with the reason."""

from collections.abc import Iterator

from planner.models.expert_placement.input.fields import Fields


def unused(fields: Fields) -> Iterator[tuple[str, str]]:
    """Yield (path, reason) for each field that is overridden, or that the objective ignores."""
    workload = fields.workload
    if not workload.is_synthetic:
        yield "workload.synthetic", "the recording is used instead"
    if workload.trace is None:
        yield "workload.batch_tokens", "only a trace is divided into steps"
        yield "workload.pairs", "only a trace has pairs of experts to count"

    limits = fields.limits
    if limits.slots_per_gpu or limits.redundant_experts is not None:
        yield "limits.extra_slots", "`redundant_experts` or `slots_per_gpu` sets the slots"
    if fields.migration and fields.migration.price:
        yield "migration.relative_price", "`migration.price` is used instead"

    if fields.balances:
        for name in ("intra_node_cost", "inter_node_cost", "distance"):
            yield f"topology.{name}", f"`{fields.objective}` counts load, not traffic"
        return

    # A hierarchical `fan_out` weights the GPUs and nodes that a token reaches by the two costs.
    weights_levels = fields.objective == "fan_out" and fields.counts_distance
    if fields.topology.distance is not None and not weights_levels:
        for name in ("intra_node_cost", "inter_node_cost"):
            yield f"topology.{name}", "`topology.distance` gives the cost of every pair of GPUs"
