"""Plans the job of a sharding with model parallelism, to make it fit or run faster.

The problem `hierarchical_sharding` plans data parallelism only. `heterogeneous_training` also uses
tensor and pipeline parallelism, among others, so it can do better on the same job.

The job is restated from the fields as the user wrote them, which `for_change` returns. `run` is the
clock of the search: `run.check` raises `StoppedError` once its time is used.
"""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any, cast

from planner.api.sharding_alternatives.fix import FasterLayout, Fix
from planner.api.sharding_alternatives.sizes import larger_sizes, resizing_overrides
from planner.loading.changes.written import for_change
from planner.loading.documents.tree import inside
from planner.loading.load import load_instance
from planner.models.base.errors import InputError
from planner.models.descriptions.expansion import given_at
from planner.results.shown import quantity
from planner.solvers.contract import Run

if TYPE_CHECKING:
    from planner.models.heterogeneous_training.instance import HeterogeneousTraining
    from planner.models.hierarchical_sharding.instance import HierarchicalSharding

TRAINING_SIZES = 4
"""The number of larger clusters on which a training plan is sought if nothing else fits."""
LEAST_SPEEDUP = 1.1
"""The speedup from which a layout is reported; the two cost models agree only within 5 %."""
LAYOUT_STEPS = 100_000
"""Effort of the search for that layout, in steps of about a microsecond."""
TRAINING_FRAMEWORKS = ("megatron", "torchtitan", "transformers")
"""Tried in `heterogeneous_training`, in this order, for a job that names none."""


def faster_training(
    instance: "HierarchicalSharding", step_time: float, run: Run
) -> FasterLayout | None:
    """Search the job's framework, or the first that takes the job, for a much shorter step."""
    # Only step times are compared, and training would ignore the user's sharding `policy`.
    written = for_change(instance)
    if instance.objective != "step_time" or "policy" in written:
        return None
    if given_at(written, "job.step_time"):  # A prediction cannot be compared with a measured step.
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

    speedup = step_time / search.objective  # The objective is the layout's step time.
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


def model_parallelism_on_more_nodes(instance: "HierarchicalSharding", run: Run) -> Iterator[Fix]:
    """Yield training plans on the next larger clusters, for a job that no sharding can hold."""
    for nodes, label in larger_sizes(instance)[:TRAINING_SIZES]:
        with suppress(InputError):
            yield from model_parallelism(instance, run, resizing_overrides(instance, nodes), label)


def model_parallelism(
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
