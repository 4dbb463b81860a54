"""Alternatives to a sharding: changes with which it fits, or a much faster training layout.

Each candidate is loaded and solved as the user would ask for it, so that every fix succeeds.
"""

import bisect
import json
import shlex
from collections.abc import Iterator, Mapping
from contextlib import suppress
from itertools import islice
from typing import TYPE_CHECKING, Any, cast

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
"""Larger clusters on which a training plan is sought if nothing else fits."""
LEAST_SPEEDUP = 1.1
"""Of a training layout that is worth naming; the two problems agree only within 5 %."""
LAYOUT_STEPS = 100_000
"""Effort of the search for that layout, in steps of about a microsecond."""
TIME_SHARE = 0.5
"""Of what is left of a time limit; the rest is for starting, loading and printing."""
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
        texts = {at: x if isinstance(x, str) else json.dumps(x) for at, x in self.overrides.items()}
        return self.command or shlex.join(
            w for at, x in texts.items() for w in ("--set", f"{at}={x}")
        )


class FasterLayout(Fix):
    """A plan of `heterogeneous_training` that beats the best sharding on the same devices."""

    step_time: float
    """Predicted seconds; the full search of `command` may find a faster plan."""
    speedup: float
    """The sharding's step time divided by `step_time`."""


def fixes_of(result: Result) -> tuple[Fix, ...]:
    """Return the fixes of an infeasible sharding that are found within the result's time limit."""
    return _alternatives(result) if result.is_infeasible else ()


def faster_layout(result: Result) -> FasterLayout | None:
    """Return a layout that beats an optimal sharding, if one is found within its time limit."""
    found = _alternatives(result) if result.is_optimal else ()
    return found[0] if found else None


def _alternatives(result: Result) -> tuple[Any, ...]:
    """Search on first use, so that all views of a result share one search."""
    if result.problem != "hierarchical_sharding" or result.is_extended:
        return ()
    if result._memo.alternatives is None:
        result._memo.alternatives = tuple(_search_alternatives(result))
    return result._memo.alternatives


def _search_alternatives(result: Result) -> list[Fix]:

    sharding = cast("HierarchicalSharding | None", known_instance(result))
    if sharding is None:
        return []
    budget = Budget(time_limit=result.provenance.options.get("time_limit"))
    elapsed = (result.provenance.timing.solve or 0.0) + result._memo.seconds
    run = Run(budget, elapsed=elapsed).part(TIME_SHARE)
    fixes: list[Fix] = []
    with without_notes(), suppress(StoppedError):
        if result.is_optimal:
            faster = _faster_training(sharding, cast("float", result.value), run)
            return [faster] if faster else []
        for search in (_other_settings, _more_nodes, _model_parallelism):
            fixes += search(sharding, run)
        if not fixes:
            fixes += islice(_model_parallelism_on_more_nodes(sharding, run), 1)
    return fixes


def _faster_training(
    instance: "HierarchicalSharding", seconds: float, run: Run
) -> FasterLayout | None:
    """Search the job's framework, or else the default one, for a step well below `seconds`."""
    written = for_change(instance)
    # Training would ignore a policy, and its prediction cannot be compared with a measured step.
    if instance.objective != "step_time" or "policy" in written:
        return None
    if given_at(written, "job.step_time"):
        return None
    fix, training = next(_training_questions(instance, run), (None, None))
    if fix is None or training is None or training.view.training.uses_trainer:
        return None  # Trainer has no layouts but shardings.
    from planner.api.training.diagnosis_text import layout_words
    from planner.solvers.heterogeneous_training.search.layouts.method import quick_search

    training = training._attempts()[0]  # As the command solves it.
    search = quick_search(training, run, LAYOUT_STEPS, seconds / LEAST_SPEEDUP)
    if search.solution is None:
        return None
    speedup = seconds / search.objective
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
    """Solve a changed instance; raises `InputError` or `StoppedError`."""
    run.check()
    request = Request(budget=Budget(time_limit=run.remaining()))
    result = solve_loaded(load_instance(instance, overrides=overrides), AUTO, request)
    if result.stopped_by == "interrupt":  # This says nothing about whether the change fits.
        raise KeyboardInterrupt
    run.check()
    return result.has_plan and not result.violations


def _other_settings(instance: "HierarchicalSharding", run: Run) -> Iterator[Fix]:
    """Yield each limit that the user wrote and whose change is enough."""
    from planner.models.hierarchical_sharding.proofs.infeasible import precision_changes
    from planner.solvers.hierarchical_sharding.search.answers import (
        smallest_allowed,
        why_no_exact_search,
    )

    view, written, candidates = instance.view, for_change(instance), []
    for change in precision_changes(view):
        is_width = all(path.startswith("model.") for path in change)
        label = "with the 16-bit values that ZeRO++ needs" if is_width else "without quantisation"
        # A shared `job` holds the byte widths.
        owner = "job." if "job" in written else "model."
        overrides = {path.replace("model.", owner): value for path, value in change.items()}
        candidates.append(Fix(label=label, overrides=overrides))

    batch = dict(given_at(written, "training.batch") or {})
    if batch.pop("recomputation", None):  # Without it, the estimate offers every kind.
        candidates.append(Fix(label="with recomputation", overrides={"training.batch": batch}))
    has_own_limit = given_at(written, "limits.memory") and why_no_exact_search(view) is None
    if has_own_limit and (smallest := smallest_allowed(view)):
        higher = {"limits.memory": limit(smallest, SIZE, upper=False)}
        candidates.append(Fix(label="with a higher memory limit", overrides=higher))
    for fix in candidates:
        with suppress(InputError):
            if _has_plan(instance, fix.overrides, run):
                yield fix


def _resized(instance: "HierarchicalSharding", nodes: int) -> dict[str, Any]:
    """Return the overrides that set the number of nodes."""
    from planner.models.hierarchical_sharding.variants.scenarios import node_counts

    if (cluster := for_change(instance).get("cluster")) is None:
        return next(node_counts(instance, counts=(nodes,)))[1]
    lists_pools = inside(cluster, "pools") and "nodes" not in cluster
    return {"cluster.pools[*].nodes" if lists_pools else "cluster.nodes": nodes}


def _larger_sizes(instance: "HierarchicalSharding") -> list[tuple[int, str]]:
    """Return the larger numbers of nodes whose devices divide the batch, each with its label."""
    written, devices = for_change(instance), instance.view.machine.devices
    try:
        node = load_instance(instance, overrides=_resized(instance, 1)).view.machine.devices
    except InputError:
        return []
    batch = None if given_at(written, "job.pad") else given_at(written, "job.global_batch")
    larger = range(devices // node + 1, MOST_GROWTH * devices // node + 1)
    return [
        (nodes, f"on {counted(nodes * node, 'device')}")
        for nodes in larger
        if int(batch or 0) % (nodes * node) == 0
    ]


def _more_nodes(instance: "HierarchicalSharding", run: Run) -> Iterator[Fix]:
    """Yield the smallest cluster that fits, by bisection over the sizes that divide the batch."""

    def is_enough(size: tuple[int, str]) -> bool:
        try:
            return _has_plan(instance, _resized(instance, size[0]), run)
        except InputError:  # The description has no more nodes, so all larger sizes fail too.
            return True

    with suppress(InputError, IndexError):
        sizes = _larger_sizes(instance)
        nodes, label = sizes[bisect.bisect_left(sizes, True, key=is_enough)]
        if _has_plan(instance, _resized(instance, nodes), run):
            yield Fix(label=label, overrides=_resized(instance, nodes))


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
        if quick_search(training, run, 0).solution:
            yield fix
            return


def _training_questions(
    instance: "HierarchicalSharding",
    run: Run,
    resized: Mapping[str, Any] | None = None,
    where: str = "on the same devices",
) -> Iterator[tuple[Fix, "HeterogeneousTraining"]]:
    """Yield the job as `heterogeneous_training` in each framework, with the way to ask for it."""
    from planner.api.training.command import command
    from planner.api.training.question import Question

    written = for_change(load_instance(instance, overrides=resized) if resized else instance)
    # That problem would ignore what the user says of the machine or of the step.
    if "job" not in written or written.keys() & {"topology", "limits", "training"}:
        return
    own_fields = written.keys() & {"policy", "precision", "objective"}
    shared = {name: value for name, value in written.items() if name not in own_fields}
    cluster: Any = written.get("cluster")
    model, job = written.get("model"), written["job"]
    if inside(cluster, "base") and cluster.keys() == {"base", "nodes"}:
        cluster = f"{cluster['base']}:{cluster['nodes']}"
    model, cluster = (each if isinstance(each, str) else None for each in (model, cluster))
    for framework in [job["framework"]] if job.get("framework") else TRAINING_FRAMEWORKS:
        run.check()
        changes = {"problem": "heterogeneous_training", "job.framework": framework}
        data = {"job": job | {"framework": framework}}
        fix = Fix(
            label=f"{where}, as a training plan for `{framework}`",
            # An override cannot remove the fields that only sharding has.
            overrides={} if own_fields else {**changes, **(resized or {})},
            command=command(Question(data, (), (), model_argument=model, cluster_argument=cluster)),
        )
        with suppress(InputError):
            training = cast("HeterogeneousTraining", load_instance(shared, overrides=changes))
            if fix.usage:
                yield fix, training
