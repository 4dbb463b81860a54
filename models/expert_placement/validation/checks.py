"""Cross-field validation of an instance: sizes, missing inputs and conflicting options."""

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


def find_issues(fields: Fields) -> Iterator[Issue]:
    """Yield the validation errors that can be found without reading an array."""
    yield from _topology_issues(fields)
    yield from _missing_inputs(fields)
    yield from _conflicts(fields)


def _issue(code: str, path: str, message: str, fix: str) -> Issue:
    return Issue(code=code, loc=tuple(path.split(".")), message=message, fix=fix)


def _size(path: str, message: str, fix: str) -> Issue:
    return _issue("placement-sizes", path, message, fix)


def _topology_issues(fields: Fields) -> Iterator[Issue]:
    topology, gpus = fields.topology, fields.topology.gpus
    if gpus % topology.nodes:
        message = f"{gpus} GPUs cannot be divided evenly among {topology.nodes} nodes"
        yield _size("topology.nodes", message, "Count all GPUs; list failed ones in `failed_gpus`.")
    if gpus % topology.tensor_parallel:
        message = f"{gpus} GPUs do not form groups of {topology.tensor_parallel}"
        yield _size("topology.tensor_parallel", message, "Give a divisor of `topology.gpus`.")
    if topology.speeds is not None and len(topology.speeds) != gpus:
        message = f"there are {len(topology.speeds)} speeds for {gpus} GPUs"
        yield _size("topology.speeds", message, "Give one for each GPU.")
    working = set(range(gpus)) - set(topology.failed_gpus)
    if not working or max(topology.failed_gpus, default=0) >= gpus:
        message = f"there is no GPU {max(topology.failed_gpus)}" if working else "no GPU is left"
        yield _size("topology.failed_gpus", message, f"Name some of the GPUs 0 to {gpus - 1}.")
    if lost := set(topology.attention_gpus or ()) - working:
        message = f"there is no working GPU {min(lost)}"
        yield _size("topology.attention_gpus", message, "Name working GPUs, counted from 0.")


def _missing_inputs(fields: Fields) -> Iterator[Issue]:
    work, limits, model = fields.workload, fields.limits, fields.model.completed()
    has_pairs = work.trace is not None or work.transitions is not None
    is_chain = fields.objective in ("affinity", "max_link")
    lacks_routing = work.is_synthetic and work.synthetic is None
    no_current = fields.migration is None
    has_size = model.hidden and model.intermediate
    for path, is_lacking, what in (
        ("workload", lacks_routing, "`trace`, `loads`, `transitions` or `synthetic`"),
        ("workload.cumulative", work.cumulative and work.loads is None, "`workload.loads`"),
        ("objective", is_chain and not has_pairs, "`workload.trace` or `workload.transitions`"),
        ("objective", fields.objective == "fan_out" and work.trace is None, "`workload.trace`"),
        ("limits.moves", limits.moves is not None and no_current, "`migration`"),
        ("limits.moves_per_gpu", limits.moves_per_gpu is not None and no_current, "`migration`"),
        ("limits.groups_on_nodes", limits.groups_on_nodes and not model.groups, "`model.groups`"),
        ("limits.memory", limits.memory and not has_size, "`model.hidden`, `model.intermediate`"),
    ):
        if is_lacking:
            yield _issue(
                "placement-needs", path, "this requires an input that is missing", f"Give {what}."
            )


def _conflicts(fields: Fields) -> Iterator[Issue]:
    work, limits, loads = fields.workload, fields.limits, LOAD_OBJECTIVES
    for path, is_given, objectives in (
        ("split", fields.split == "uneven", loads),
        ("workload.risk", work.risk, ("load", "step_load")),
        ("migration.price", fields.migration and fields.migration.price, loads),
        ("limits.moves", limits.moves is not None, loads),
        ("limits.moves_per_gpu", limits.moves_per_gpu is not None, loads),
        ("limits.groups_on_nodes", limits.groups_on_nodes, loads),
        ("limits.redundant_experts", limits.redundant_experts, (*loads, "affinity")),
        ("limits.peak_to_average", limits.peak_to_average, ("affinity", "max_link", "fan_out")),
        ("topology.attention_gpus", fields.topology.attention_gpus, ("distance",)),
    ):
        if is_given and fields.objective not in objectives:
            message = f"this is not supported with `objective: {fields.objective}`"
            fix = f"Remove it, or use the objective {' or '.join(objectives)}."
            yield _issue("placement-conflict", path, message, fix)
    spare, is_capped = limits.redundant_experts, limits.peak_to_average and not fields.balances
    for path, are_both, other in (
        ("workload.loads", work.trace and work.loads, "trace"),
        ("workload.transitions", work.trace and work.transitions, "trace"),
        ("limits.slots_per_gpu", limits.slots_per_gpu and spare is not None, "redundant_experts"),
        ("limits.peak_to_average", is_capped and spare, "redundant_experts"),
    ):
        if are_both:
            message = f"this cannot be combined with `{other}`"
            yield _issue("placement-conflict", path, message, "Remove one of them.")


def _rule_conflicts(fields: Fields) -> Iterator[Issue]:
    """Yield the settings that replicas cannot be planned with under an engine's rule."""
    is_chained = fields.runtime_model == "context_coherent"
    may_repeat = fields.split == "by_rank" and not fields.limits.distinct_gpus
    counts_tokens = fields.objective in ("load", "step_load")
    for conflicts, given, needed in (
        (not counts_tokens, f"objective: {fields.objective}", "objective: load"),
        (is_chained, "runtime_model: context_coherent", "runtime_model: dispatch_combine"),
        (may_repeat, "limits.distinct_gpus: false", "limits.distinct_gpus: true"),
    ):
        if conflicts:
            message = f"replicas cannot be planned for `split: {fields.split}` with `{given}`"
            yield _issue(
                "placement-conflict", "split", message, f"Set `{needed}` or `split: even`."
            )


def find_size_issues(view: View) -> Iterator[Issue]:
    """Yield the validation errors that depend on the sizes of the arrays."""
    fields, experts = view.fields, view.experts
    gpus, spare = fields.topology.gpus, fields.limits.redundant_experts
    if view.fills_slots and spare is not None and (experts + spare) % gpus:
        more = view.slots * gpus - experts
        message = f"{experts} experts and {spare} redundant ones do not fill {gpus} GPUs evenly"
        fix = f"Write {more - gpus} or {more}." if more >= gpus else f"Write {more}."
        yield _size("limits.redundant_experts", message, fix)
    if view.rule is not None:
        yield from _rule_conflicts(fields)
    eligible = experts // view.nodes if view.groups else experts
    if view.groups and experts % view.groups:
        message = f"{experts} experts cannot be divided into {view.groups} equal groups"
        yield _size("model.groups", message, "Give a divisor of the experts.")
    elif view.slots > eligible and (fields.limits.distinct_gpus or not fields.balances):
        message = f"a GPU has {view.slots} slots for {eligible} different experts"
        yield _size("limits", message, "Give fewer slots or redundant experts.")
    attention = fields.topology.attention_gpus
    if attention is not None and len(attention) != view.layers + 1:
        message = f"there are {len(attention)} GPUs for {view.layers} layers"
        yield _size("topology.attention_gpus", message, "Give one more than there are layers.")
    # A result lists all dense layers of a named model, even if only its first layers were planned.
    is_stored = fields.model.edition == "none"
    dense = set(() if is_stored else fields.model.dense_layers or ())
    if dense and max(dense) >= view.layers + len(dense):
        message = f"there is no layer {max(dense)} among {view.layers + len(dense)} decoder layers"
        yield _size("model.dense_layers", message, "Count decoder layers from 0.")
    has_pairs = fields.objective in ("affinity", "max_link", "fan_out")
    entries = view.layers * view.width * (view.width if has_pairs else max(view.gpus, view.slots))
    if entries > MAX_ENTRIES:
        message = f"{view.layers} layers of {view.width} slots need {entries:,} array entries"
        fix = f"Plan fewer layers at a time, or use fewer nodes: the limit is {MAX_ENTRIES:,}."
        yield _size("workload", message, fix)
    if view.profile.trace is None and len(view.profile.records) < 2:
        fix = "Give a trace, or loads [steps, layers, experts]."
        if fields.workload.risk or fields.objective == "activated_experts":
            path = "workload.risk" if fields.workload.risk else "objective"
            yield _issue("placement-needs", path, "this needs the loads of several steps", fix)
