"""Alternatives to a sharding: changes with which it fits, or a much faster training layout.

The problem `hierarchical_sharding` plans data parallelism only. `heterogeneous_training` also uses
model parallelism, such as tensor and pipeline parallelism, so it can do better on the same job.

- If no sharding is feasible, the fixes are other settings, more nodes, or model parallelism. If
  none of these is enough, model parallelism is tried on more nodes.
- If the sharding is optimal, a short search looks for a faster layout with model parallelism.

Each candidate is loaded and solved as the user would ask for it, so that every fix succeeds. The
changes therefore apply to the user's own fields (`written`), and not to their expanded form.
"""

import bisect
import json
import shlex
from collections.abc import Iterator, Mapping
from contextlib import suppress
from itertools import islice
from typing import TYPE_CHECKING, Any, NamedTuple, cast

from planner.api.request import AUTO, Request
from planner.api.solve import solve_loaded
from planner.loading.changes.written import for_change
from planner.loading.documents.tree import inside
from planner.loading.load import load_instance
from planner.loading.validation.notes import without_notes
from planner.models.base.errors import InputError, StoppedError
from planner.models.base.quantities import SIZE
from planner.models.base.readable import counted, limit
from planner.models.base.record import Record
from planner.models.descriptions.expansion import given_at
from planner.results.instance import known_instance
from planner.results.result import Result
from planner.results.shown import quantity
from planner.solvers.contract import Budget, Run

if TYPE_CHECKING:
    from planner.models.heterogeneous_training.instance import HeterogeneousTraining
    from planner.models.hierarchical_sharding.instance import HierarchicalSharding

MOST_GROWTH = 64
"""Clusters are tried up to this multiple of the given one."""
TRAINING_SIZES = 4
"""The number of larger clusters on which a training plan is sought if nothing else fits."""
LEAST_SPEEDUP = 1.1
"""The speedup from which a layout is reported; the two cost models agree only within 5 %."""
LAYOUT_STEPS = 100_000
"""Effort of the search for that layout, in steps of about a microsecond."""
TIME_SHARE = 0.5
"""The search's share of the remaining time; the rest is for starting, loading and printing."""
TRAINING_FRAMEWORKS = ("megatron", "torchtitan", "transformers")
"""Tried in `heterogeneous_training`, in this order, for a job that names none."""


class Fix(Record):
    """A change with which an infeasible instance has a plan."""

    label: str
    """The change in a few words."""
    overrides: dict[str, Any]
    """The new values by path, for `overrides=` or `--set`; none if only `command` applies."""
    command: str | None = None
    """The same question as a `planner train` command, where it has that form."""

    @property
    def usage(self) -> str:
        """The command, or else the options to add to `planner solve`."""
        if self.command:
            return self.command

        words = []
        for path, value in self.overrides.items():
            text = value if isinstance(value, str) else json.dumps(value)
            words += ["--set", f"{path}={text}"]
        return shlex.join(words)


class FasterLayout(Fix):
    """A plan of `heterogeneous_training` that beats the best sharding on the same devices."""

    step_time: float
    """Predicted seconds; the full search of `command` may find a faster plan."""
    speedup: float
    """The sharding's step time divided by `step_time`."""


class _ClusterSize(NamedTuple):
    """A number of nodes, with words for it such as `on 64 devices`."""

    nodes: int
    label: str


def fixes_of(result: Result) -> tuple[Fix, ...]:
    """Return the fixes of an infeasible sharding that are found within the result's time limit."""
    return _alternatives(result) if result.is_infeasible else ()


def faster_layout(result: Result) -> FasterLayout | None:
    """Return a layout that beats an optimal sharding, if one is found within its time limit."""
    layouts = _alternatives(result) if result.is_optimal else ()
    return layouts[0] if layouts else None


def _alternatives(result: Result) -> tuple[Any, ...]:
    """Search on first use, so that all views of a result share one search."""
    # An extended result has constraints from the user, which the alternatives would ignore.
    if result.problem != "hierarchical_sharding" or result.is_extended:
        return ()

    if result._memo.alternatives is None:
        result._memo.alternatives = tuple(_search_alternatives(result))
    return result._memo.alternatives


def _search_alternatives(result: Result) -> list[Fix]:
    """Return the alternatives that are found before the time runs out."""
    sharding = cast("HierarchicalSharding | None", known_instance(result))
    if sharding is None:
        return []

    # The solve and its comparison with baselines have used a part of the time limit.
    budget = Budget(time_limit=result.provenance.options.get("time_limit"))
    elapsed = (result.provenance.timing.solve or 0.0) + result._memo.seconds
    run = Run(budget, elapsed=elapsed).part(TIME_SHARE)

    fixes: list[Fix] = []
    with without_notes(), suppress(StoppedError):
        if result.is_optimal:
            faster = _faster_training(sharding, cast("float", result.value), run)
            return [faster] if faster else []

        fixes += _other_settings(sharding, run)
        fixes += _more_nodes(sharding, run)
        fixes += _model_parallelism(sharding, run)
        if not fixes:
            fixes += islice(_model_parallelism_on_more_nodes(sharding, run), 1)
    return fixes


def _faster_training(
    instance: "HierarchicalSharding", step_time: float, run: Run
) -> FasterLayout | None:
    """Search the job's framework, or the first that takes the job, for a much shorter step."""
    # Training would ignore a policy, and its prediction cannot be compared with a measured step.
    written = for_change(instance)
    if instance.objective != "step_time" or "policy" in written:
        return None
    if given_at(written, "job.step_time"):
        return None

    question = next(_training_questions(instance, run), None)
    if question is None:
        return None
    fix, training = question
    if training.view.training.uses_trainer:
        return None  # Hugging Face's Trainer supports only data parallelism.

    from planner.api.training.diagnosis_text import layout_words
    from planner.solvers.heterogeneous_training.search.layouts.method import quick_search

    # `solve` tries several sets of default settings in turn; this is its first.
    training = training._attempts()[0]
    cutoff = step_time / LEAST_SPEEDUP
    search = quick_search(training, run, LAYOUT_STEPS, cutoff)
    if search.solution is None:
        return None

    speedup = step_time / search.objective
    return FasterLayout(
        label="The plan above uses data parallelism only. If you can use other kinds too, the job "
        f"runs {speedup:.1f}x as fast {fix.label} "
        f"({quantity(search.objective, 's')} per step with "
        f"{layout_words(training, search.solution)})",
        overrides=fix.overrides,
        command=fix.command,
        step_time=search.objective,
        speedup=speedup,
    )


def _has_plan(instance: "HierarchicalSharding", overrides: Mapping[str, Any], run: Run) -> bool:
    """Return whether a change makes the instance feasible; raises `InputError`, `StoppedError`."""
    run.check()
    request = Request(budget=Budget(time_limit=run.remaining()))
    result = solve_loaded(load_instance(instance, overrides=overrides), AUTO, request)
    if result.stopped_by == "interrupt":  # This says nothing about whether the change fits.
        raise KeyboardInterrupt
    run.check()
    return result.has_plan and not result.violations


def _other_settings(instance: "HierarchicalSharding", run: Run) -> Iterator[Fix]:
    """Yield each change to one of the user's settings that makes the instance feasible."""
    for fix in _candidate_settings(instance):
        with suppress(InputError):
            if _has_plan(instance, fix.overrides, run):
                yield fix


def _candidate_settings(instance: "HierarchicalSharding") -> list[Fix]:
    """Return the changes to precision, recomputation and the memory limit that may help."""
    from planner.models.hierarchical_sharding.proofs.infeasible import precision_changes
    from planner.solvers.hierarchical_sharding.search.answers import (
        smallest_allowed,
        why_no_exact_search,
    )

    view = instance.view
    written = for_change(instance)
    candidates = []

    # A change either sets byte widths, under `model.`, or turns quantisation off. If the user wrote
    # a `job`, the byte widths are there instead.
    widths_prefix = "job." if "job" in written else "model."
    for change in precision_changes(view):
        sets_widths = all(path.startswith("model.") for path in change)
        label = "without quantisation"
        if sets_widths:
            label = "with the 16-bit values that ZeRO++ needs"
        overrides = {path.replace("model.", widths_prefix): value for path, value in change.items()}
        candidates.append(Fix(label=label, overrides=overrides))

    # Without the field `recomputation`, the planner may choose any kind of it.
    batch = dict(given_at(written, "training.batch") or {})
    fixed_recomputation = batch.pop("recomputation", None)
    if fixed_recomputation:
        candidates.append(Fix(label="with recomputation", overrides={"training.batch": batch}))

    # The least memory of any plan is known only where the exact search applies.
    if given_at(written, "limits.memory") and why_no_exact_search(view) is None:
        least_memory = smallest_allowed(view)
        if least_memory:
            higher = {"limits.memory": limit(least_memory, SIZE, upper=False)}
            candidates.append(Fix(label="with a higher memory limit", overrides=higher))
    return candidates


def _resized(instance: "HierarchicalSharding", nodes: int) -> dict[str, Any]:
    """Return the overrides that set the number of nodes."""
    from planner.models.hierarchical_sharding.variants.scenarios import node_counts

    cluster = for_change(instance).get("cluster")
    if cluster is None:  # The user described the machine under `topology`.
        _, overrides = next(node_counts(instance, counts=(nodes,)))
        return overrides

    # A cluster that lists its pools has a size for each pool, unless it also selects `nodes`.
    lists_pools = inside(cluster, "pools") and "nodes" not in cluster
    return {"cluster.pools[*].nodes" if lists_pools else "cluster.nodes": nodes}


def _larger_sizes(instance: "HierarchicalSharding") -> list[_ClusterSize]:
    """Return the larger clusters over whose devices the batch divides evenly, smallest first."""
    written = for_change(instance)
    devices = instance.view.machine.devices
    try:
        one_node = load_instance(instance, overrides=_resized(instance, 1))
        devices_per_node = one_node.view.machine.devices
    except InputError:
        return []

    # A job that pads its batch, or that states none, runs on any number of devices.
    batch = None if given_at(written, "job.pad") else given_at(written, "job.global_batch")

    sizes = []
    most_nodes = MOST_GROWTH * devices // devices_per_node
    for nodes in range(devices // devices_per_node + 1, most_nodes + 1):
        device_count = nodes * devices_per_node
        if not batch or int(batch) % device_count == 0:
            sizes.append(_ClusterSize(nodes, f"on {counted(device_count, 'device')}"))
    return sizes


def _more_nodes(instance: "HierarchicalSharding", run: Run) -> Iterator[Fix]:
    """Yield the smallest cluster that fits, by bisection over the sizes that divide the batch."""

    def is_large_enough(size: _ClusterSize) -> bool:
        try:
            return _has_plan(instance, _resized(instance, size.nodes), run)
        except InputError:  # The cluster has too few nodes, so the bisection must go lower.
            return True

    # The index is past the end if no size is large enough.
    with suppress(InputError, IndexError):
        sizes = _larger_sizes(instance)
        smallest = sizes[bisect.bisect_left(sizes, True, key=is_large_enough)]

        # The bisection may have ended at a size that the cluster does not have.
        overrides = _resized(instance, smallest.nodes)
        if _has_plan(instance, overrides, run):
            yield Fix(label=smallest.label, overrides=overrides)


def _model_parallelism_on_more_nodes(instance: "HierarchicalSharding", run: Run) -> Iterator[Fix]:
    """Yield training plans on the next larger clusters, for a job that no sharding can hold."""
    for nodes, label in _larger_sizes(instance)[:TRAINING_SIZES]:
        with suppress(InputError):
            yield from _model_parallelism(instance, run, _resized(instance, nodes), label)


def _model_parallelism(
    instance: "HierarchicalSharding",
    run: Run,
    resized: Mapping[str, Any] | None = None,
    where: str = "on the same devices",
) -> Iterator[Fix]:
    """Yield the first framework in which `heterogeneous_training` fits the job."""
    from planner.solvers.heterogeneous_training.search.layouts.method import quick_search

    for fix, training in _training_questions(instance, run, resized, where):
        # With 0 steps for improvement, the search ends at its first feasible plan.
        if quick_search(training, run, 0).solution:
            yield fix
            return


def _training_questions(
    instance: "HierarchicalSharding",
    run: Run,
    resized: Mapping[str, Any] | None = None,
    where: str = "on the same devices",
) -> Iterator[tuple[Fix, "HeterogeneousTraining"]]:
    """Yield the job as `heterogeneous_training` in each framework, with the way to ask for it.

    `resized` has overrides that enlarge the cluster, and `where` says so in the fix's label.
    """
    from planner.api.training.command import command
    from planner.api.training.question import Question

    written = for_change(load_instance(instance, overrides=resized) if resized else instance)
    # Training needs a `job`, and would ignore these fields on the machine and on the step.
    if "job" not in written or written.keys() & {"topology", "limits", "training"}:
        return

    sharding_only = written.keys() & {"policy", "precision", "objective"}
    shared_fields = {name: value for name, value in written.items() if name not in sharding_only}
    job = written["job"]
    frameworks = [job["framework"]] if job.get("framework") else TRAINING_FRAMEWORKS

    # A `planner train` command can state the model and the cluster only by name.
    model = written.get("model")
    model_name = model if isinstance(model, str) else None
    cluster_name = _cluster_name(written.get("cluster"))

    for framework in frameworks:
        run.check()
        changes = {"problem": "heterogeneous_training", "job.framework": framework}
        data = {"job": job | {"framework": framework}}
        question = Question(data, (), (), model_argument=model_name, cluster_argument=cluster_name)
        fix = Fix(
            label=f"{where}, as a training plan for `{framework}`",
            # An override cannot remove the fields that only sharding has.
            overrides={} if sharding_only else {**changes, **(resized or {})},
            command=command(question),
        )
        with suppress(InputError):
            training = load_instance(shared_fields, overrides=changes)
            if fix.usage:  # Without a command or overrides, the user could not apply the fix.
                yield fix, cast("HeterogeneousTraining", training)


def _cluster_name(cluster: Any) -> str | None:
    """Return the user's `cluster` as an argument such as `dgx_h100:4`; `None` if it has no name."""
    if inside(cluster, "base") and cluster.keys() == {"base", "nodes"}:
        return f"{cluster['base']}:{cluster['nodes']}"
    return cluster if isinstance(cluster, str) else None
