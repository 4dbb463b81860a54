"""Choice of the plan to recommend for the job in a user's training configuration.

The fastest plan is not always the best advice, so `recommend` has three steps:

1. Find the fastest plan that edits of the file can express.
2. Another sharding takes many edits. Prefer a plan with the sharding that takes the fewest, if its
   loss is within the error of the prediction.
3. A file may leave facts open, such as the mean sample length. If the plan could then be worse than
   the file's own, take the plan that has the least such *regret* (see `Caution`).

Each solve returns a `Draft`, which is a summary of `train` without its advice.
"""

import math
from collections.abc import Mapping
from typing import Any, NamedTuple, Protocol, cast

from planner.api.training.caution import Caution
from planner.api.training.diagnosing.file_layout import FileLayout
from planner.api.training.diagnosing.overrides import (
    OverrideList,
    overrides_of,
    preferred_sharding,
    sharding_fields,
)
from planner.api.training.diagnosing.proposals import setup_of
from planner.api.training.diagnosing.result_values import error_of, training_instance
from planner.api.training.repair import evaluate_widened
from planner.api.training.train import Draft, save_text
from planner.formats.frameworks.configuration import Configuration
from planner.loading.validation.notes import without_notes
from planner.models.base.errors import InputError
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.solvers.contract import Run
from planner.solvers.heterogeneous_training.search.layouts.narrowing import pinned_fields


class DraftSolver(Protocol):
    """A `partial` of `solve_draft`; mypy would bind a field of type `partial` like a method."""

    @property
    def keywords(self) -> dict[str, Any]:
        """The arguments that are already set."""

    def __call__(self, **arguments: Any) -> Draft:
        """Solve with these further arguments."""


class Inquiry(NamedTuple):
    """The job of a file, and all that is needed to choose a plan for it."""

    solve: DraftSolver
    """`solve_draft` with all arguments but `overrides`."""
    configuration: Configuration
    file_overrides: OverrideList
    """From `job_overrides`."""
    user_overrides: OverrideList
    """They are applied after those of the file, and so take precedence."""
    caution: Caution
    run: Run


def job_overrides(file_layout: FileLayout, job: Mapping[str, Any]) -> OverrideList:
    """Return the overrides under which a better plan than the file's is sought.

    An override is a pair of a field's path and its value. These come from four sources:

    - `job`, the fields of the job that the caller sets;
    - `configuration.improvements`, switches that leave the trained model alone;
    - `configuration.search`, which restricts plans to what the file's program can express;
    - `file_layout.measurements`, the measured runs.
    """
    configuration = file_layout.configuration
    defaults = file_layout.default_instance.view

    fields = {**job, **configuration.improvements}
    if "adapter" in job:  # `--lora` changes only the rank of the file's adapter.
        fields["adapter"] = configuration.job.get("adapter", {}) | job["adapter"]
    overrides = overrides_of("job", fields) + overrides_of("search", configuration.search)

    # The search must be able to keep the file's micro-batch.
    micro_batch = file_layout.plan.micro_batch
    if micro_batch not in defaults.micro_batches:
        overrides.append(("search.micro_batch", [*defaults.micro_batches, micro_batch]))
    return overrides + file_layout.measurements


def recommend(inquiry: Inquiry) -> Draft:
    """Return the fastest plan, or one that takes fewer edits or depends less on what is unknown."""
    solve, configuration = inquiry.solve, inquiry.configuration
    file_overrides, user_overrides = inquiry.file_overrides, inquiry.user_overrides
    caution, run = inquiry.caution, inquiry.run

    sharding = preferred_sharding(configuration, caution.file_plan)
    must_keep_sharding = sharding.is_required

    # 1. The fastest plan. If the file's sharding does not fit or leaves GPUs idle, allow any other,
    # and accept its side effects: the changed fields of the job in `sharded_job`.
    draft = solve(overrides=file_overrides + user_overrides)

    # Accelerate refuses to distribute a model with a device map, so one GPU is the safer advice.
    may_shard = draft.result.is_infeasible or not configuration.places_own_model
    if configuration.sharded_job and may_shard:
        any_sharding = [
            (path, value) for path, value in file_overrides if path != "search.sharding"
        ]
        any_sharding += overrides_of("job", configuration.sharded_job)
        if sharded := _better_if_sharded(solve, draft, any_sharding + user_overrides, run):
            draft = sharded
            file_overrides = any_sharding
            must_keep_sharding = False

    draft = _with_editable_groups(inquiry._replace(file_overrides=file_overrides), draft)
    fastest_seconds = draft.result.value
    if draft.result.stopped_by or not fastest_seconds:
        return draft

    # 2. The sharding that takes the fewest edits.
    if sharding_fields(cast("PipelinePlan", draft.result.plan)) != sharding.search_fields:
        overrides = file_overrides + overrides_of("search", sharding.search_fields) + user_overrides
        if must_keep_sharding:
            draft = _solve_restricted(solve, overrides, run) or draft
        else:
            # A user who asks for `--fastest` accepts no loss of time for fewer edits.
            slack = 1 if solve.keywords.get("fastest") else 1 + error_of(draft.result)
            max_seconds = fastest_seconds * slack
            if fewer_edits := _solve_restricted(solve, overrides, run, max_seconds):
                draft = _on_wider_instance(fewer_edits, draft)

    # 3. The plan of least regret. A regret above 1 means that it can be worse than the file's own.
    chosen = draft.summary.result
    if caution.regret(chosen) > 1:
        if safest_plan := caution.safest(chosen):
            only_that_plan = overrides_of("search", pinned_fields(safest_plan))
            overrides = file_overrides + user_overrides + only_that_plan
            safest = _solve_restricted(solve, overrides, run)
            # It has the file's GPUs and shard groups, so its own regret may be higher.
            if safest and caution.regret(safest.result) <= caution.regret(chosen):
                draft = _on_wider_instance(safest, draft)
    return draft


def _with_editable_groups(inquiry: Inquiry, draft: Draft) -> Draft:
    """Return the draft, or the fastest one whose shard groups the file's program can form."""
    if draft.result.stopped_by or not draft.result.value:
        return draft
    setup = setup_of(draft.result)
    if setup.layout.shard_group is None or not inquiry.configuration.is_refused(setup.layout):
        return draft

    # FSDP1 shards within each node, or over all GPUs.
    groups = [setup.pools[0].gpus_per_node, setup.layout.data]
    overrides = [*inquiry.file_overrides, ("search.shard_group", groups), *inquiry.user_overrides]
    regrouped = _solve_restricted(inquiry.solve, overrides, inquiry.run)
    return _on_wider_instance(regrouped, draft) if regrouped else draft


def _better_if_sharded(
    solve: DraftSolver, unsharded: Draft, overrides: OverrideList, run: Run
) -> Draft | None:
    """Return the draft under `overrides`, if `unsharded` is infeasible, or slower on fewer GPUs."""
    if unsharded.result.is_infeasible:
        return solve(overrides=overrides)

    plan = cast("PipelinePlan", unsharded.result.plan)
    seconds = unsharded.result.value
    if unsharded.result.stopped_by or not seconds or plan.gpus == unsharded.instance.view.gpus:
        return None
    sharded = _solve_restricted(solve, overrides, run, seconds)
    if sharded is None or cast("PipelinePlan", sharded.result.plan).gpus <= plan.gpus:
        return None
    save_text(sharded.summary.instance_text, solve.keywords.get("save_instance"))
    return sharded


def _solve_restricted(
    solve: DraftSolver, overrides: OverrideList, run: Run, max_seconds: float = math.inf
) -> Draft | None:
    """Return the draft under these overrides, if it has a step of at most `max_seconds`."""
    try:
        with without_notes():
            draft = solve(overrides=overrides, time_limit=run.remaining(), save_instance=None)
    except InputError:  # The user's own overrides contradict the restriction.
        return None
    seconds = draft.result.value
    return draft if seconds and seconds <= max_seconds else None


def _on_wider_instance(restricted: Draft, wider: Draft) -> Draft:
    """Return a draft whose summary shows the plan of `restricted` on the instance of `wider`.

    The restriction only served to find the plan, so the user's result does not include it.
    """
    plan = cast("PipelinePlan", restricted.result.plan)
    if plan == wider.result.plan:
        return wider

    result = evaluate_widened(training_instance(wider.summary.result), plan)
    return restricted._replace(summary=restricted.summary.model_copy(update={"result": result}))
