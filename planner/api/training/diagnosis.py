"""`diagnose`: a user's own training configuration, compared with the recommended plan.

1. Read the file, and evaluate its layout on the user's GPUs (`diagnosing.file_layout`).
2. Solve the same job, and choose a plan to recommend (`diagnosing.recommendation`).
3. If the file's layout is infeasible, also look for the smallest change that fixes it (`repair`).
4. Express each plan as edits of the file (`diagnosing.proposals`).

A file may leave facts open, such as the mean sample length. A plan's *regret* is the largest ratio
of its time or memory to that of the file's layout, over the possible facts, and at least 1. A file
that works is changed only for a plan of regret 1, which is never worse. `Caution` computes regrets.
"""

import math
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from itertools import product
from pathlib import Path
from typing import Any, cast

from planner.api.request import request
from planner.api.training.caution import Caution, unless_launcher_decides
from planner.api.training.diagnosing.file_layout import FileLayout, evaluate_file
from planner.api.training.diagnosing.proposals import proposal, setup_of
from planner.api.training.diagnosing.recommendation import job_overrides, recommend
from planner.api.training.diagnosing.verdict import offloading_decides
from planner.api.training.diagnosis_record import Diagnosis
from planner.api.training.question import (
    ClusterSource,
    ModelSource,
    job_fields,
    question,
    read_tokens,
)
from planner.api.training.repair import find_repair
from planner.api.training.summary.records import TrainingSummary
from planner.api.training.train import Draft, solve_draft
from planner.formats.frameworks import reading
from planner.formats.frameworks.configuration import Configuration, Supplied
from planner.formats.frameworks.megatron.run_table import run_table
from planner.loading.changes.overrides import Overrides, parse_overrides
from planner.loading.documents.paths import format_path
from planner.models.base.errors import refuse
from planner.models.descriptions.job import DATA_OPTIONS, TRAINER_FRAMEWORKS, RunLength
from planner.solvers.contract import Run

_JOB_ARGUMENTS = ("precision", "framework", "lora", "qlora", "optimizer")
"""The arguments of `train` that ask for another job than the file's."""
_DATA = (*DATA_OPTIONS, *RunLength.model_fields, "sequence_variation", "packing", "fused_deltanet")
"""Fields of `job` that describe the data or the software, and so apply to the file's layout too."""
_TIE = 0.005
"""A gain up to this share is not worth an edit."""


def diagnose(
    path: str | Path,
    gpus: str | Mapping[str, int] | None = None,
    *,
    cluster: ClusterSource | None = None,
    model: ModelSource | None = None,
    batch: int | None = None,
    sequence: int | None = None,
    define: Mapping[str, object] | None = None,
    root: str | Path | None = None,
    overrides: Overrides = (),
    on_verdict: Callable[[Diagnosis], None] | None = None,
    **arguments: Any,
) -> Diagnosis:
    """Evaluate a training configuration as it is, solve the same job, and list what to change.

    Parameters
    ----------
    path
        A script or YAML file of Trainer, TRL, Axolotl, LLaMA-Factory or ms-swift, or a script or
        log of Megatron-LM. It is never executed.
    gpus, cluster
        As for `train`. A type alone, such as `"H100"`, takes the count from the file.
    model, batch, sequence
        As for `train`, in place of the file's.
    define
        Values that the file leaves open or that replace its own, by the name of a variable or a
        setting: `{"TP": 4, "vocab-size": 32000}`.
    root
        For files of others: nothing that they name outside this folder is read or downloaded.
    overrides, arguments
        As for `train`. Changes to the job or the search apply to the recommended plan only,
        except those that describe the data, as in `{"job.mean_sequence": 300}`.
    on_verdict
        Called with the diagnosis as soon as it has a plan, before runners-up and remedies.

    Returns
    -------
    Diagnosis
        Also if the file's layout cannot run, or if nothing fits.

    Raises
    ------
    InputError
        If a value that the prediction needs is unknown or unsupported; otherwise as `train`.
    """
    # `run` carries the time limit through all steps. The other solver settings are left unset.
    unset: dict[str, Any] = dict.fromkeys(("budget", "gap", "workers", "options", "progress"))
    run = Run(request(time_limit=arguments.get("time_limit"), seed=0, **unset).budget)

    # 1. Read the file, and evaluate its layout.
    file = Path(path)
    data_fields, overrides = _split_off_data(overrides, arguments.get("tokens"))
    supplied = _supplied(
        file, model, define, batch=batch, sequence=sequence, root=root, data=data_fields
    )
    as_read, transformer = reading.read_configuration(file, supplied)
    if cluster is None and not isinstance(gpus, Mapping):
        gpus = reading.completed_gpus(as_read, gpus)

    # The global batch may depend on the number of GPUs, so a placeholder stands in at first.
    provisional_job = {"global_batch": 1, "precision": "bf16", **as_read.job}
    asked = question(transformer, gpus, cluster, provisional_job, overrides, arguments.get("price"))
    measured = arguments.get("measurements")
    own = evaluate_file(
        as_read, transformer, asked, path=file, supplied=supplied, measurements=measured
    )

    # 2. Solve the file's job, with whatever the user's arguments change in it.
    requested = _pop_job_arguments(arguments)
    _check_requested(own.configuration, requested)
    basics = {
        "batch": own.job["global_batch"],
        "sequence": own.job["sequence"],
        "precision": requested.get("precision", provisional_job["precision"]),
    }
    # These overrides set the job, and restrict the search to what the file's program can express.
    file_overrides = job_overrides(own, own.job | job_fields(**(basics | requested)))
    on_plan = arguments.pop("on_plan", None)
    caution = Caution(own.current, own.remarks)
    chosen = recommend(
        partial(solve_draft, transformer, gpus, cluster=cluster, **basics, **arguments),
        own.configuration,
        file_overrides=file_overrides,
        user_overrides=asked.changes,
        caution=caution,
        run=run,
    )

    # 3 and 4. Add a repair, and the edits.
    # The two plans solve the same job unless an argument or override applies only to the new one.
    is_same_job = not requested and own.has_all_overrides
    diagnosis = _compare(file.name, own, chosen.summary, caution, run, is_same_job=is_same_job)
    return _with_advice(diagnosis, chosen, own, caution, on_plan=on_plan, on_verdict=on_verdict)


def _compare(
    file_name: str,
    own: FileLayout,
    summary: TrainingSummary,
    caution: Caution,
    run: Run,
    *,
    is_same_job: bool,
) -> Diagnosis:
    """Compare a file's `own` layout with the best plan, which is the result in `summary`.

    The layout has two evaluations: `own.current` is the bare prediction, and `own.corrected` is
    corrected by measured runs. The `value` of a result is its step time, or `None` without one.
    """
    configuration = own.configuration
    best = summary.result
    has_regret = caution.regret(best) > 1

    # Seek a repair if the file's layout is infeasible, and the search has found a plan without
    # being stopped early. The repair may have a regret above 1 only if that plan has too.
    repair = None
    if own.corrected.violations and best.value and not best.stopped_by:
        repair = find_repair(
            configuration, own.editable_instance, caution, run, may_slow=has_regret
        )

    best_seconds = best.value or math.inf
    if own.corrected.violations or not is_same_job:
        # The file is no alternative, so any plan is shown, even a slower one.
        is_recommended = best_seconds < math.inf
    elif has_regret or "time" in caution.doubts:
        # The plan may be worse, or the predicted times may be off by more than their usual error.
        is_recommended = False
    else:
        is_recommended = best_seconds < (1 - _TIE) * cast("float", own.corrected.value)

    # If the file is a log of these GPUs, it has a step time, or infinity if memory ran out.
    ran_out_of_memory = own.logged_seconds == math.inf
    logged = None if ran_out_of_memory else own.logged_seconds

    # `propose(label, result)` expresses a plan as edits of the file. A *setup* is a job and its
    # layout, as the settings of a file must express them.
    propose = partial(proposal, configuration, own.current, caution)
    setup = setup_of(own.current)
    return Diagnosis(
        file=file_name,
        program=configuration.program,
        is_fp16=configuration.is_fp16,
        current=own.current,
        corrected=own.corrected,
        ran_out_of_memory=ran_out_of_memory,
        summary=summary,
        recommended=propose("recommended", best) if is_recommended else None,
        repair=propose("smallest change", repair) if repair else None,
        remedies=(),
        # The edits from a setup to itself are the settings that the prediction assumes, but that
        # the file does not have.
        assumed_settings=configuration.changes(setup, setup),
        remarks=own.remarks,
        logged_step_time=logged,
        logged_memory=configuration.peak_memory if logged else None,
        run_table=run_table(setup, own.default_instance.clusters, logged) if logged else None,
    )


def _with_advice(
    diagnosis: Diagnosis,
    chosen: Draft,
    own: FileLayout,
    caution: Caution,
    *,
    on_plan: Callable[[TrainingSummary], None] | None,
    on_verdict: Callable[[Diagnosis], None] | None,
) -> Diagnosis:
    """Pass a diagnosis to the callbacks, then return it with its runners-up and remedies.

    A *remedy* changes the job or adds GPUs, so that the job fits or runs faster. `chosen` holds the
    best plan; its `with_advice` reports that plan to a callback, and then searches for the rest.
    """

    def deliver(early: TrainingSummary) -> None:
        if on_plan is not None:
            on_plan(early)
        if on_verdict is not None:
            on_verdict(_without_doubtful_edits(diagnosis))

    summary = chosen.with_advice(deliver)

    # `remedy.job` has the fields that a remedy changes. Only Axolotl can quantise routed experts.
    propose = partial(proposal, own.configuration, own.current, caution)
    remedies = [
        propose(remedy.label, remedy.result, changes_training=remedy.changes_training)
        for remedy in summary.remedies
        if diagnosis.program == "Axolotl" or "quantised_experts" not in remedy.job
    ]
    if summary.result.value:
        # A plan fits, so the remedies are speed-ups. Keep those whose gain is certain.
        remedies = list(filter(caution.allows_speedup, remedies))

    advised = diagnosis.model_copy(update={"summary": summary, "remedies": tuple(remedies)})
    return _without_doubtful_edits(advised)


def _without_doubtful_edits(diagnosis: Diagnosis) -> Diagnosis:
    """Withdraw the edits if the file is predicted not to fit in memory, but may fit after all.

    It may offload enough activations, or an unknown launcher may shard the model.
    """
    if offloading_decides(diagnosis):
        return diagnosis.model_copy(update={"recommended": None, "repair": None, "remedies": ()})
    return unless_launcher_decides(diagnosis)


def _split_off_data(
    overrides: Overrides, tokens: float | str | None
) -> tuple[dict[str, Any], Overrides]:
    """Return the fields of `job` that describe the data, and the other overrides."""
    others = {format_path(path): value for path, value in parse_overrides(overrides)}
    data_fields = {}
    # An override may name such a field as `job.NAME` or as `training.NAME`.
    for section, name in product(("job", "training"), _DATA):
        if f"{section}.{name}" in others:
            data_fields[name] = others.pop(f"{section}.{name}")
    if tokens:
        data_fields["tokens"] = read_tokens(tokens)
    return data_fields, others


def _supplied(
    path: Path, model: ModelSource | None, define: Mapping[str, object] | None, **fields: Any
) -> Supplied:
    """Return what the user gives beside the file, for its reader."""
    values = {name: str(value) for name, value in (define or {}).items()}
    supplied = Supplied(values=values, **fields)
    if not model:
        return supplied
    return replace(supplied, model=reading.find_model(model, path.parent, supplied))


def _pop_job_arguments(arguments: dict[str, Any]) -> dict[str, Any]:
    """Remove the `_JOB_ARGUMENTS`, and return those that have a value."""
    popped = {name: arguments.pop(name, None) for name in _JOB_ARGUMENTS}
    return {name: value for name, value in popped.items() if value}


def _check_requested(configuration: Configuration, requested: Mapping[str, Any]) -> None:
    """Refuse arguments of `train` that no edit of the file can fulfil."""
    framework = configuration.job["framework"]
    for name, value in requested.items():
        if framework in TRAINER_FRAMEWORKS:
            # A file for Hugging Face's Trainer can express everything but leaving Trainer.
            is_possible = name != "framework" or value in TRAINER_FRAMEWORKS
        else:
            # In a file for Megatron-LM, only the precision can change.
            is_possible = name == "precision" or value == framework

        if not is_possible:
            message = f"`--{name} {value}` cannot be written into a file of {configuration.program}"
            raise refuse("choice-unsupported", message, "Plan that job without --from.", name)
