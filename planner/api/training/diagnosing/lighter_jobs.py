"""Choice between the plan for a file's job, and those for jobs that offload less to the host.

The reader lists these *lighter* jobs. The plan of one is recommended if it leaves a margin of
memory, is clearly faster, and has no more regret (see `Caution`). The reader's *alternative* jobs
are tried in the same way, and so are its *fallback* jobs if no plan fits.
"""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from planner.api.training.caution import Caution
from planner.api.training.diagnosing.overrides import OverrideList, overrides_of
from planner.api.training.diagnosing.recommendation import Inquiry, recommend
from planner.api.training.train import Draft, save_text
from planner.formats.frameworks.configuration import Configuration, Remark
from planner.loading.validation.notes import without_notes
from planner.models.base.errors import InputError

MEMORY_SHARE = 0.75
"""The share of a GPU that a lighter job may fill. Users often offload after an overflow."""
LEAST_SPEEDUP = 1.1
ALTERNATIVE_SPEEDUP = 1.001
"""An alternative job spends no margin of memory, so it only has to break the tie."""


def recommend_among_jobs(inquiry: Inquiry) -> Draft:
    """Return the fastest plan for the file's job or an alternative, or else for a fallback job."""
    chosen = _own_or_lighter(inquiry)
    for job in inquiry.configuration.alternative_jobs:
        if chosen.result.stopped_by:
            break
        with without_notes():
            alternative = _own_or_lighter(_for_other_job(inquiry, job))

        if _is_better(alternative, chosen, inquiry.caution, ALTERNATIVE_SPEEDUP):
            chosen = alternative
            save_text(chosen.summary.instance_text, inquiry.solve.keywords.get("save_instance"))

    for job in inquiry.configuration.fallback_jobs:
        if not chosen.result.is_infeasible:
            break
        with without_notes():
            fallback = _own_or_lighter(_for_other_job(inquiry, job))

        # If nothing fits, remedies are sought for the smallest job that keeps the file's FSDP.
        if fallback.result.value or "fsdp_version" not in job:
            chosen = fallback
            save_text(chosen.summary.instance_text, inquiry.solve.keywords.get("save_instance"))
    return chosen


def _own_or_lighter(inquiry: Inquiry) -> Draft:
    """Return the plan that `recommend` finds for a job, or for a better lighter one."""
    user_overrides, caution = inquiry.user_overrides, inquiry.caution
    if _job_fields(user_overrides).get("offload") == "none":
        file_overrides = [*inquiry.file_overrides, ("job.offload_weights", False)]
        inquiry = inquiry._replace(file_overrides=file_overrides)
    own = recommend(inquiry)

    best = own
    for job in _jobs_to_try(inquiry.configuration, user_overrides, caution):
        if best.result.stopped_by:
            break
        with_margin = inquiry._replace(
            solve=partial(inquiry.solve, measurements=None),
            user_overrides=user_overrides + _limit_and_measurements(own),
        )
        try:
            with without_notes():
                lighter = recommend(_for_other_job(with_margin, job))
        except InputError:  # FSDP, which the user may ask for, cannot offload the optimizer alone.
            continue

        if _is_better(lighter, best, caution, LEAST_SPEEDUP):
            best = lighter
            save_text(best.summary.instance_text, inquiry.solve.keywords.get("save_instance"))
    return best


def _for_other_job(inquiry: Inquiry, job: Mapping[str, Any]) -> Inquiry:
    """Return the inquiry with these fields of the job, in the remaining time; it saves nothing."""
    return inquiry._replace(
        solve=partial(inquiry.solve, time_limit=inquiry.run.remaining(), save_instance=None),
        file_overrides=inquiry.file_overrides + overrides_of("job", job),
    )


def margin_remarks(
    configuration: Configuration, user_overrides: OverrideList, caution: Caution
) -> list[Remark]:
    """Return a remark on the margin of memory, if any lighter job is tried."""
    jobs = _jobs_to_try(configuration, user_overrides, caution)
    if not jobs:
        return []

    option = "offload=none" if "offload" in jobs[0] else "offload_weights=false"
    text = (
        f"offloading is reduced only if the plan then fills at most {100 * MEMORY_SHARE:.0f} % "
        f"of a GPU; to reduce it without that margin, give `--set job.{option}`"
    )
    return [Remark(kind="assumed", text=text)]


def _jobs_to_try(
    configuration: Configuration, user_overrides: OverrideList, caution: Caution
) -> Sequence[Mapping[str, Any]]:
    """Return the lighter jobs, unless the user sets the offloading or a prediction is in doubt."""
    sets_offloading = any(name.startswith("offload") for name in _job_fields(user_overrides))
    return () if sets_offloading or caution.doubts else configuration.lighter_jobs


def _job_fields(overrides: OverrideList) -> dict[str, Any]:
    """Return the fields of the job that overrides set, under either name of its section."""
    return {
        path.partition(".")[2]: value
        for path, value in overrides
        if path.startswith(("job.", "training."))
    }


def _limit_and_measurements(own: Draft) -> OverrideList:
    """Return these overrides for a lighter job, given the draft for the file's `own` job."""
    memory_share = min(own.instance.limits.memory_share, MEMORY_SHARE)

    # A measured time may be that of the host, which a lighter job uses less.
    runs = own.instance.data().get("measurements", [])
    failed_runs = [run for run in runs if run.get("out_of_memory")]
    return [("job.memory_share", memory_share), ("measurements", failed_runs)]


def _is_better(other: Draft, best: Draft, caution: Caution, least_speedup: float) -> bool:
    if not other.result.value:
        return False
    if not best.result.value:
        return True
    is_faster = least_speedup * other.result.value <= best.result.value
    return is_faster and caution.regret(other.result) <= caution.regret(best.result)
