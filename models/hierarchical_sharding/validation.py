"""Cross-field validation of an instance: the model, the training step, and their compatibility.

The schemas in `input/` check single fields. `INPUT_ERRORS` documents the error codes for the
reference, each with its meaning, an example and a fix.

With `policy.mixed`, layers may differ in their sharding.
"""

import itertools
from collections.abc import Iterator

from planner.models.base.errors import Issue
from planner.models.hierarchical_sharding.hierarchy.machine import MachineArrays, compile_machine
from planner.models.hierarchical_sharding.input.fields import Fields
from planner.models.hierarchical_sharding.input.model import Model
from planner.models.hierarchical_sharding.input.training import Training
from planner.models.hierarchical_sharding.view import expert_split

INPUT_ERRORS = {
    "model-size": (
        "The model size is missing or given more than once.",
        "`parameters` together with `classes`",
        "Give exactly one of `parameters`, `classes`, `architecture`.",
    ),
    "unit-missing": (
        "The size of the largest all-gather unit is missing.",
        "`parameters` alone",
        "Give `unit_parameters`, or 0 for no buffers.",
    ),
    "unit-twice": (
        "`unit_parameters` or `buckets` is given together with `classes`.",
        "with `architecture`",
        "Give them in each class.",
    ),
    "class-repeated": (
        "Two layer classes have the same name.",
        "two classes `layer`",
        "Give every class its own name.",
    ),
    "schedule-twice": (
        "The optimizer step is described more than once.",
        "`microbatches` together with `batch`",
        "Give single values, `schedules` or `batch`.",
    ),
    "schedule-repeated": (
        "Two schedules have the same name.",
        "two schedules `full`",
        "Give every schedule its own name.",
    ),
    "expert-parallel": (
        "`expert_parallel` does not fill the levels from the innermost outwards.",
        "6 on nodes of 8",
        "Give a product of inner fanouts times a divisor of the next.",
    ),
    "mixed-needed": (
        "Layer classes are replicated over different devices, so no single sharding fits all.",
        "`expert_parallel` on only some classes",
        "Set `policy.mixed: true`.",
    ),
    "overlap-mixed": (
        "Shardings per layer are not searched under `overlap: all`.",
        "`overlap: all` with `policy.mixed`",
        "Set `training.overlap` to `prefetch` or `none`.",
    ),
    "collectives-torus": (
        "`training.collectives` does not apply to a torus.",
        "`collectives: flat_ring`",
        "Leave `training.collectives` out.",
    ),
    "units-needed": (
        "This problem needs physical units for times and sizes.",
        "`units: normalised`",
        "Remove it, and write units.",
    ),
}


MAX_RATE_RATIO = 1e9
"""Levels whose bandwidths differ by more than this factor suggest a mistake in the units."""


def find_issues(instance: Fields) -> Iterator[Issue]:
    """Yield the errors within each section or, if there are none, those between sections."""
    issues = [
        *instance.topology.cross_check(),
        *_model_issues(instance.model),
        *_training_issues(instance.training),
    ]
    yield from issues
    if not issues:
        yield from _compatibility_issues(instance)


def _model_issues(model: Model) -> Iterator[Issue]:
    """Check that the size is given exactly once, and that class names are unique."""
    is_given = [model.parameters is not None, bool(model.classes), model.architecture is not None]
    forms = is_given.count(True)
    if forms != 1:
        message = f"{forms or 'none'} of `parameters`, `classes` and `architecture` given"
        yield _model_issue("model-size", (), message, "Give exactly one of the three.")

    if model.parameters is not None and model.unit_parameters is None:
        message = "the size of the all-gather buffers is unknown"
        fix = "Give the parameters of the largest layer, or 0 to leave the buffers out."
        yield _model_issue("unit-missing", ("unit_parameters",), message, fix)

    if model.parameters is None and (model.unit_parameters is not None or model.buckets != 1):
        message = "`unit_parameters` and `buckets` cannot be combined with `classes`"
        fix = "Give them in each class, or describe the model by `parameters`."
        yield _model_issue("unit-twice", (), message, fix)

    names: set[str] = set()
    for index, layer in enumerate(model.classes):
        if layer.name in names:
            message = f"two classes are called `{layer.name}`"
            loc = ("classes", index, "name")
            yield _model_issue("class-repeated", loc, message, "Give every class its own name.")
        names.add(layer.name)


def _model_issue(code: str, path: tuple[str | int, ...], message: str, fix: str) -> Issue:
    return Issue(code=code, loc=("model", *path), message=message, fix=fix)


def _training_issues(training: Training) -> Iterator[Issue]:
    """Check that the step is described at most once, and that schedule names are unique."""
    # A step is given by single values, by `schedules` or by a `batch`. Single values count as given
    # if any of them differs from its default.
    single = (training.microbatches, training.activations, training.forward, training.backward)
    defaults = (1, 0.0, 0.0, 0.0)
    is_given = [single != defaults, bool(training.schedules), training.batch is not None]
    if is_given.count(True) > 1:
        message = "the optimizer step is described more than once"
        fix = "Give one of: single values, `schedules`, or `batch`."
        yield Issue(code="schedule-twice", loc=("training",), message=message, fix=fix)

    names: set[str] = set()
    for index, schedule in enumerate(training.schedules):
        if schedule.name in names:
            loc = ("training", "schedules", index, "name")
            message = f"two schedules are called `{schedule.name}`"
            fix = "Give every schedule its own name."
            yield Issue(code="schedule-repeated", loc=loc, message=message, fix=fix)
        names.add(schedule.name)


def _compatibility_issues(instance: Fields) -> Iterator[Issue]:
    """Check units, expert parallelism, overlap, the collective algorithm and bandwidths."""
    machine = compile_machine(instance.topology, instance.training.collectives)
    if instance.is_normalised:
        message = "this problem needs times and sizes in physical units"
        fix = "Remove `units: normalised` and give every value its unit."
        yield Issue(code="units-needed", loc=("units",), message=message, fix=fix)

    yield from _expert_issues(instance, machine)

    if instance.policy.mixed and instance.training.overlap == "all":
        message = "`policy.mixed` cannot be combined with `overlap: all`"
        fix = "Write `prefetch` or `none`."
        yield Issue(code="overlap-mixed", loc=("training", "overlap"), message=message, fix=fix)

    yield from _network_issues(instance, machine)


def _expert_issues(instance: Fields, machine: MachineArrays) -> Iterator[Issue]:
    """Check that expert parallelism fits the levels, and that the policy can shard all classes."""
    for index, layer in enumerate(instance.model.classes):
        if expert_split(machine.fanout, layer.expert_parallel) is None:
            message = f"{layer.expert_parallel} does not divide the levels from the innermost out"
            fix = "Give a product of fanouts from the innermost level, times a divisor of the next."
            loc = ("model", "classes", index, "expert_parallel")
            yield Issue(code="expert-parallel", loc=loc, message=message, fix=fix)

    # `layers()` also covers a model that is given by `parameters` or `architecture`.
    expert_degrees = {layer.expert_parallel for layer in instance.model.layers()}
    if len(expert_degrees) > 1 and not instance.policy.mixed:
        message = (
            "the layer classes are replicated over different devices, so no single sharding fits "
            "all"
        )
        fix = "Allow per-layer shardings with `mixed: true`."
        yield Issue(code="mixed-needed", loc=("policy", "mixed"), message=message, fix=fix)


def _network_issues(instance: Fields, machine: MachineArrays) -> Iterator[Issue]:
    """Check that the collective algorithm suits the topology, and that bandwidths are plausible."""
    # "sequential" is the default, so any other value was chosen by the user.
    if machine.algorithm == "torus" and instance.training.collectives != "sequential":
        message = "a torus uses the rings of all its axes at once"
        fix = "Leave `training.collectives` out."
        where = ("training", "collectives")
        yield Issue(code="collectives-torus", loc=where, message=message, fix=fix)

    # A torus and a named cluster list no levels.
    levels = getattr(instance.topology, "levels", ())
    for index, level in enumerate(levels):
        may_have_switches = machine.algorithm == "flat_ring" and index == len(levels) - 1
        if level.switches and not may_have_switches:
            message = "`switches` need the outermost level and `training.collectives: flat_ring`"
            fix = "Otherwise describe leaves and pods as levels."
            yield Issue(code="one-of", loc=("topology", "levels", index), message=message, fix=fix)

    rates = [rate for rate in machine.device_rate.tolist() if rate > 0]
    if any(high > MAX_RATE_RATIO * low for low, high in itertools.permutations(rates, 2)):
        message = "the bandwidths of the levels differ by more than a factor of 1e9"
        fix = "Check the units, or remove the level that is never the bottleneck."
        yield Issue(code="rates-apart", loc=("topology",), message=message, fix=fix)
