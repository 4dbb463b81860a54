"""Cross-field validation of an instance: sizes, missing inputs and conflicting options.

Validation has two stages. `find_issues` looks only at the fields as written. If it finds nothing,
the instance's arrays are read into a `View`, and `find_size_issues` checks what depends on their
sizes. Each error names the field's path, the problem and a suggested fix.

*Redundant experts* are the slots of a layer beyond one per expert, and hold replicas. The *load
objectives* minimise the peak load of a GPU; `fields.balances` says whether the instance has one of
them.
"""

from collections.abc import Iterator

from planner.models.base.errors import Issue
from planner.models.expert_placement.input.fields import LOAD_OBJECTIVES, Fields
from planner.models.expert_placement.view import MAX_ENTRIES, View

INPUT_ERRORS = {
    "placement-sizes": (
        "The numbers of GPUs, nodes, slots, groups or layers are inconsistent or too large.",
        "256 experts and 8 redundant ones on 32 GPUs",
        "Use one of the numbers in the message.",
    ),
    "placement-needs": (
        "A field requires another field that is missing.",
        "`objective: affinity` with loads alone",
        "Add the field that the message names.",
    ),
    "placement-conflict": (
        "Two fields cannot be combined.",
        "`limits.moves` with `objective: fan_out`",
        "Remove one of them.",
    ),
}
"""For each error code: its meaning, an example and the usual fix."""


def find_issues(fields: Fields) -> Iterator[Issue]:
    """Yield the validation errors that can be found without reading an array."""
    yield from _topology_issues(fields)
    yield from _missing_inputs(fields)
    yield from _unsupported_by_objective(fields)
    yield from _mutually_exclusive_fields(fields)


def find_size_issues(view: View) -> Iterator[Issue]:
    """Yield the validation errors that depend on the sizes of the arrays."""
    yield from _unevenly_filled_gpus(view)
    # Under a rule (`split: nearest` or `by_rank`), each GPU picks the replica that it sends to.
    has_replicas_and_rule = view.rule is not None
    if has_replicas_and_rule:
        yield from _replica_rule_conflicts(view.fields)
    yield from _expert_count_issues(view)
    yield from _layer_count_issues(view)
    yield from _oversized_arrays(view)
    yield from _too_few_steps(view)


def _topology_issues(fields: Fields) -> Iterator[Issue]:
    """Yield the fields of `topology` that do not agree with its number of GPUs."""
    topology = fields.topology
    gpus = topology.gpus
    if gpus % topology.nodes:
        message = f"{gpus} GPUs cannot be divided evenly among {topology.nodes} nodes"
        fix = "Count all GPUs; list failed ones in `failed_gpus`."
        yield _size_issue("topology.nodes", message, fix)

    if gpus % topology.tensor_parallel:
        message = f"{gpus} GPUs do not form groups of {topology.tensor_parallel}"
        yield _size_issue("topology.tensor_parallel", message, "Give a divisor of `topology.gpus`.")

    if topology.speeds is not None and len(topology.speeds) != gpus:
        message = f"there are {len(topology.speeds)} speeds for {gpus} GPUs"
        yield _size_issue("topology.speeds", message, "Give one for each GPU.")

    working = set(range(gpus)) - set(topology.failed_gpus)
    if not working or max(topology.failed_gpus, default=0) >= gpus:
        message = f"there is no GPU {max(topology.failed_gpus)}" if working else "no GPU is left"
        fix = f"Name some of the GPUs 0 to {gpus - 1}."
        yield _size_issue("topology.failed_gpus", message, fix)

    unavailable = set(topology.attention_gpus or ()) - working
    if unavailable:
        message = f"there is no working GPU {min(unavailable)}"
        yield _size_issue("topology.attention_gpus", message, "Name working GPUs, counted from 0.")


def _missing_inputs(fields: Fields) -> Iterator[Issue]:
    """Yield the fields that are given without another field that they need."""
    workload = fields.workload
    limits = fields.limits
    model = fields.model.completed()  # A named model takes omitted sizes from the catalog.

    has_no_recording = workload.is_synthetic
    if has_no_recording and workload.synthetic is None:
        yield _missing_input("workload", "`trace`, `loads`, `transitions` or `synthetic`")
    if workload.cumulative and workload.loads is None:
        yield _missing_input("workload.cumulative", "`workload.loads`")
    if workload.requests and not workload.context:
        yield _missing_input("workload.requests", "`workload.context`")

    has_transitions = workload.trace is not None or workload.transitions is not None
    if fields.objective in ("affinity", "max_link") and not has_transitions:
        yield _missing_input("objective", "`workload.trace` or `workload.transitions`")
    if fields.objective == "fan_out" and workload.trace is None:
        yield _missing_input("objective", "`workload.trace`")

    # Moves are counted from the current placement, which `migration` holds.
    if limits.moves is not None and fields.migration is None:
        yield _missing_input("limits.moves", "`migration`")
    if limits.moves_per_gpu is not None and fields.migration is None:
        yield _missing_input("limits.moves_per_gpu", "`migration`")

    if limits.groups_on_nodes and not model.groups:
        yield _missing_input("limits.groups_on_nodes", "`model.groups`")
    if limits.memory and not (model.hidden and model.intermediate):
        yield _missing_input("limits.memory", "`model.hidden`, `model.intermediate`")


def _unsupported_by_objective(fields: Fields) -> Iterator[Issue]:
    """Yield the settings that the instance's objective does not support."""
    limits = fields.limits
    # Each entry has a field's path, whether it is set, and the objectives that support it.
    settings = (
        ("split", fields.split == "uneven", LOAD_OBJECTIVES),
        ("workload.risk", fields.workload.risk, ("load", "step_load")),
        ("migration.price", fields.migration and fields.migration.price, LOAD_OBJECTIVES),
        ("limits.moves", limits.moves is not None, LOAD_OBJECTIVES),
        ("limits.moves_per_gpu", limits.moves_per_gpu is not None, LOAD_OBJECTIVES),
        ("limits.groups_on_nodes", limits.groups_on_nodes, LOAD_OBJECTIVES),
        ("limits.redundant_experts", limits.redundant_experts, (*LOAD_OBJECTIVES, "affinity")),
        ("limits.peak_to_average", limits.peak_to_average, ("affinity", "max_link", "fan_out")),
        ("topology.attention_gpus", fields.topology.attention_gpus, ("distance",)),
    )

    for path, is_set, objectives in settings:
        if is_set and fields.objective not in objectives:
            message = f"this is not supported with `objective: {fields.objective}`"
            fix = f"Remove it, or use the objective {' or '.join(objectives)}."
            yield _issue("placement-conflict", path, message, fix)


def _mutually_exclusive_fields(fields: Fields) -> Iterator[Issue]:
    """Yield the fields that are given together with a field that excludes them."""
    workload = fields.workload
    if workload.trace and workload.loads:
        yield _cannot_combine("workload.loads", "trace")
    if workload.trace and workload.transitions:
        yield _cannot_combine("workload.transitions", "trace")

    limits = fields.limits
    if limits.slots_per_gpu and limits.redundant_experts is not None:
        yield _cannot_combine("limits.slots_per_gpu", "redundant_experts")
    has_load_cap = limits.peak_to_average and not fields.balances
    if has_load_cap and limits.redundant_experts:
        yield _cannot_combine("limits.peak_to_average", "redundant_experts")


def _unevenly_filled_gpus(view: View) -> Iterator[Issue]:
    """Yield an error if the experts and the redundant ones do not divide over the GPUs."""
    experts = view.experts
    gpus = view.fields.topology.gpus
    redundant = view.fields.limits.redundant_experts
    # Without `may_replicate`, every expert is placed exactly once, and slots may stay empty.
    if not view.may_replicate or redundant is None or (experts + redundant) % gpus == 0:
        return

    # `view.slots` is per GPU. Suggest the number of redundant experts that fills these slots, and
    # the one for a slot less on each GPU.
    larger = view.slots * gpus - experts
    smaller = larger - gpus
    message = f"{experts} experts and {redundant} redundant ones do not fill {gpus} GPUs evenly"
    fix = f"Write {smaller} or {larger}." if smaller >= 0 else f"Write {larger}."
    yield _size_issue("limits.redundant_experts", message, fix)


def _replica_rule_conflicts(fields: Fields) -> Iterator[Issue]:
    """Yield the settings that are unsupported with replicas and `split: nearest` or `by_rank`."""

    def conflict(given: str, needed: str) -> Issue:
        message = f"replicas cannot be planned for `split: {fields.split}` with `{given}`"
        return _issue("placement-conflict", "split", message, f"Set `{needed}` or `split: even`.")

    if fields.objective not in ("load", "step_load"):
        yield conflict(f"objective: {fields.objective}", "objective: load")
    if fields.runtime_model == "context_coherent":
        yield conflict("runtime_model: context_coherent", "runtime_model: dispatch_combine")
    if fields.split == "by_rank" and not fields.limits.distinct_gpus:
        yield conflict("limits.distinct_gpus: false", "limits.distinct_gpus: true")


def _expert_count_issues(view: View) -> Iterator[Issue]:
    """Yield an error if the experts do not form equal groups, or are too few to fill a GPU."""
    experts = view.experts
    if view.confined_groups and experts % view.confined_groups:
        message = f"{experts} experts cannot be divided into {view.confined_groups} equal groups"
        yield _size_issue("model.groups", message, "Give a divisor of the experts.")
        return

    # If groups are kept on nodes, a GPU can hold only the experts of its own node.
    eligible = experts // view.nodes if view.confined_groups else experts

    # To fill more slots than that, a GPU must repeat an expert. This is accepted only for a load
    # objective (`balances`) with `distinct_gpus` switched off.
    needs_distinct_experts = view.fields.limits.distinct_gpus or not view.fields.balances
    if view.slots > eligible and needs_distinct_experts:
        message = f"a GPU has {view.slots} slots for {eligible} different experts"
        yield _size_issue("limits", message, "Give fewer slots or redundant experts.")


def _layer_count_issues(view: View) -> Iterator[Issue]:
    """Yield the fields that do not agree with the number of MoE layers."""
    attention_gpus = view.fields.topology.attention_gpus
    if attention_gpus is not None and len(attention_gpus) != view.layers + 1:
        message = f"there are {len(attention_gpus)} GPUs for {view.layers} layers"
        fix = "Give one more than there are layers."
        yield _size_issue("topology.attention_gpus", message, fix)

    # A stored result is exempt from the check of dense layers: it lists all those of a named model,
    # even if only the first layers were planned.
    model = view.fields.model
    # Such a result holds all sizes itself, so it is read with the empty model catalog, `none`.
    is_from_stored_result = model.edition == "none"
    if is_from_stored_result:
        return

    dense_layers = set(model.dense_layers or ())
    decoder_layers = view.layers + len(dense_layers)
    if dense_layers and max(dense_layers) >= decoder_layers:
        message = f"there is no layer {max(dense_layers)} among {decoder_layers} decoder layers"
        yield _size_issue("model.dense_layers", message, "Count decoder layers from 0.")


def _oversized_arrays(view: View) -> Iterator[Issue]:
    """Yield an error if planning would need an array of more than `MAX_ENTRIES` entries."""
    layer_slots = view.slots_per_layer
    counts_expert_pairs = view.fields.objective in ("affinity", "max_link", "fan_out")
    entries_per_slot = layer_slots if counts_expert_pairs else max(view.gpus, view.slots)
    entries = view.layers * layer_slots * entries_per_slot

    if entries > MAX_ENTRIES:
        message = f"{view.layers} layers of {layer_slots} slots need {entries:,} array entries"
        fix = f"Plan fewer layers at a time, or use fewer nodes: the limit is {MAX_ENTRIES:,}."
        yield _size_issue("workload", message, fix)


def _too_few_steps(view: View) -> Iterator[Issue]:
    """Yield an error if a setting needs the loads of several steps, and there is only one."""
    if view.profile.trace is not None or len(view.profile.trace_or_steps) >= 2:
        return

    message = "this needs the loads of several steps"
    fix = "Give a trace, or loads [steps, layers, experts]."
    if view.fields.workload.risk:
        yield _issue("placement-needs", "workload.risk", message, fix)
    elif view.fields.objective == "activated_experts":
        yield _issue("placement-needs", "objective", message, fix)


def _issue(code: str, path: str, message: str, fix: str) -> Issue:
    return Issue(code=code, loc=tuple(path.split(".")), message=message, fix=fix)


def _size_issue(path: str, message: str, fix: str) -> Issue:
    return _issue("placement-sizes", path, message, fix)


def _missing_input(path: str, needed: str) -> Issue:
    message = "this requires an input that is missing"
    return _issue("placement-needs", path, message, f"Give {needed}.")


def _cannot_combine(path: str, other_field: str) -> Issue:
    message = f"this cannot be combined with `{other_field}`"
    return _issue("placement-conflict", path, message, "Remove one of them.")
