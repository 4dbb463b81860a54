"""`diagnose`: a user's own training configuration, compared with the recommended plan."""

import math
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import groupby, islice, permutations
from pathlib import Path
from typing import Any, cast

from planner.api.evaluate import evaluate
from planner.api.request import request
from planner.api.training.caution import Caution, unless_launcher_decides
from planner.api.training.diagnosis_record import Diagnosis, Proposal
from planner.api.training.diagnosis_text import error_of, offloading_decides, training_instance
from planner.api.training.question import (
    ClusterSource,
    ModelSource,
    Question,
    job_fields,
    question,
    read_tokens,
)
from planner.api.training.repair import admitted, find_repair
from planner.api.training.summary.records import TrainingSummary
from planner.api.training.train import Draft, solve_draft
from planner.formats.accounting import note
from planner.formats.frameworks import reading
from planner.formats.frameworks.configuration import Change, Configuration, Setup, Supplied
from planner.formats.frameworks.megatron.run_table import run_table
from planner.loading import load_instance
from planner.loading.changes.overrides import Overrides, parse_overrides
from planner.loading.documents.paths import format_path
from planner.loading.validation.notes import without_notes
from planner.models.base.errors import InputError, refuse
from planner.models.descriptions.job import DATA_OPTIONS, TRAINER_FRAMEWORKS, RunLength
from planner.models.descriptions.transformer import Transformer
from planner.models.heterogeneous_training.costs.degrees import Degrees
from planner.models.heterogeneous_training.input.machines import needs_fp16
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.plan import chunk_layers
from planner.models.heterogeneous_training.view import View
from planner.results.result import Result
from planner.solvers.contract import Run
from planner.solvers.heterogeneous_training.search.layouts.narrowing import pinned_fields

_JOB_ARGUMENTS = ("precision", "framework", "lora", "qlora", "optimizer")
_DATA = (*DATA_OPTIONS, *RunLength.model_fields, "sequence_variation", "packing", "fused_deltanet")
"""Fields of `job` that describe the data or the software, and so apply to the file's layout too."""
_RECOMMENDED_ONLY = re.compile(
    r"search\b|(job|training)\.(?!memory_share|expert_load|global_batch|sequence)"
)
_TIE = 0.005
"""A gain up to this share is not worth an edit."""
_POOL_ORDERS = 24
_ORDER_MARGIN = 0.1
"""The user's order of the pools stays unless another is closer to the log by this share."""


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
    unset: dict[str, Any] = dict.fromkeys(("budget", "gap", "workers", "options", "progress"))
    run = Run(request(time_limit=arguments.get("time_limit"), seed=0, **unset).budget)
    data, overrides = _data_apart(overrides, arguments.get("tokens"))
    supplied = _supplied(
        Path(path), model, define, batch=batch, sequence=sequence, root=root, data=data
    )
    configuration, shape = reading.read_configuration(Path(path), supplied)
    if cluster is None and not isinstance(gpus, Mapping):
        gpus = reading.completed_gpus(configuration, gpus)

    # The global batch may depend on the number of GPUs, which only a loaded instance tells.
    draft = {"global_batch": 1, "precision": "bf16", **configuration.job}
    asked = question(shape, gpus, cluster, draft, overrides, arguments.get("price"))
    earlier = asked.with_measurements(arguments.get("measurements")).data.get("measurements", [])
    shared = [each for each in asked.changes if not _RECOMMENDED_ONLY.match(each[0])]
    posed = replace(asked, overrides=shared)
    with without_notes():
        instance = posed.instance()
    pools = {pool.name: pool.gpus for pool in instance.clusters}
    configuration = reading.for_gpus(configuration, Path(path), supplied, sum(pools.values()))
    (job, plan, remarks), current = _placed(configuration, shape, pools, posed)
    posed = posed.with_job(job)
    is_measured = configuration.gpus in (None, current.metrics.get("gpus")) and current.value
    outcome = configuration.step_time if is_measured else None
    if configuration.step_time and current.value and not is_measured:
        note(f"The logged run had {configuration.gpus} GPUs, so it corrects no prediction here.")
    logged = None if outcome == math.inf else outcome
    can_start = all(each.code == "memory-over-limit" for each in current.violations)
    own = _measurements(current, outcome) if outcome and can_start else []
    runs = [("measurements", [x for x in earlier if x not in own] + own)] if earlier or own else []
    own_job = _own_job(replace(posed, overrides=posed.changes + runs), configuration, plan)
    corrected = admitted(own_job, plan) if can_start else current

    wishes = {name: value for name in _JOB_ARGUMENTS if (value := arguments.pop(name, None))}
    _check_wishes(configuration, wishes)
    sizes = {"batch": job["global_batch"], "sequence": job["sequence"]}
    sizes["precision"] = wishes.get("precision", draft["precision"])
    changes = (
        _improved(configuration, job | job_fields(**sizes | wishes), plan, instance.view) + runs
    )
    on_plan = arguments.pop("on_plan", None)
    solve = partial(solve_draft, shape, gpus, cluster=cluster, **sizes, **arguments)
    caution = Caution(current, remarks)
    chosen = _recommended(solve, changes, asked, configuration, caution=caution, run=run)
    summary = chosen.summary
    fastest = None if summary.result.stopped_by else summary.result.value
    regret = caution.regret(summary.result)
    repair = None
    if fastest and corrected.violations:
        repair = find_repair(configuration, own_job, caution, run, may_slow=regret > 1)

    propose = partial(_proposal, configuration, current, caution)
    # A plan for a job that the user has changed is shown even if it is slower.
    is_rival = not corrected.violations and not wishes and shared == asked.changes
    cutoff = (1 - _TIE) * cast("float", corrected.value) if is_rival else math.inf
    is_risky = is_rival and ("time" in caution.doubts or regret > 1)
    is_better = (summary.result.value or math.inf) < cutoff and not is_risky
    diagnosis = Diagnosis(
        file=Path(path).name,
        program=configuration.program,
        is_fp16=configuration.is_fp16,
        current=current,
        corrected=corrected,
        ran_out_of_memory=outcome == math.inf,
        summary=summary,
        recommended=propose("recommended", summary.result) if is_better else None,
        repair=propose("smallest change", repair) if repair else None,
        remedies=(),
        assumed_settings=configuration.changes(_setup(current), _setup(current)),
        remarks=remarks,
        logged_step_time=logged,
        logged_memory=configuration.peak_memory if logged else None,
        run_table=run_table(_setup(current), instance.clusters, logged) if logged else None,
    )
    return _with_advice(diagnosis, chosen, propose, caution, on_plan=on_plan, on_verdict=on_verdict)


def _with_advice(
    diagnosis: Diagnosis,
    chosen: Draft,
    propose: Callable[..., Proposal],
    caution: Caution,
    *,
    on_plan: Callable[[TrainingSummary], None] | None,
    on_verdict: Callable[[Diagnosis], None] | None,
) -> Diagnosis:
    """Pass a diagnosis to the callbacks, then return it with its runners-up and remedies."""

    def deliver(early: TrainingSummary) -> None:
        if on_plan is not None:
            on_plan(early)
        if on_verdict is not None:
            on_verdict(_without_doubtful_edits(diagnosis))

    summary = chosen.with_advice(deliver)
    remedies = tuple(
        propose(x.label, x.result, changes_training=x.changes_training)
        for x in summary.remedies
        if diagnosis.program == "Axolotl" or "quantised_experts" not in x.job
    )
    if summary.result.value:
        remedies = tuple(filter(caution.allows_speedup, remedies))
    advised = diagnosis.model_copy(update={"summary": summary, "remedies": remedies})
    return _without_doubtful_edits(advised)


def _without_doubtful_edits(diagnosis: Diagnosis) -> Diagnosis:
    """Withdraw all edits of a file that may fit by offloading, or by its unknown launcher."""
    if offloading_decides(diagnosis):
        return diagnosis.model_copy(update={"recommended": None, "repair": None, "remedies": ()})
    return unless_launcher_decides(diagnosis)


def _recommended(
    solve: partial[Draft],
    changes: list[tuple[str, Any]],
    asked: Question,
    configuration: Configuration,
    *,
    caution: Caution,
    run: Run,
) -> Draft:
    """Return the fastest plan, or one that takes fewer edits or depends less on what is unknown."""
    kept, is_binding = _preferred_sharding(configuration, caution.plan)
    draft = solve(overrides=changes + asked.changes)
    if draft.result.is_infeasible and configuration.sharded_job:
        changes = [each for each in changes if each[0] != "search.sharding"]
        changes += _overrides("job", configuration.sharded_job)
        is_binding = False
        draft = solve(overrides=changes + asked.changes)
    fastest = draft.result.value
    if draft.result.stopped_by or not fastest:
        return draft
    if _sharding(cast("PipelinePlan", draft.result.plan)) != kept:
        keeping = partial(solve, overrides=changes + _overrides("search", kept) + asked.changes)
        slack = 1 if solve.keywords.get("fastest") else 1 + error_of(draft.result)
        if preferred := _within(math.inf if is_binding else fastest * slack, keeping, run):
            draft = preferred if is_binding else _reopened(preferred, draft)
    result = draft.summary.result
    if caution.regret(result) > 1 and (safe := caution.safest(result)):
        pinned = changes + asked.changes + _overrides("search", pinned_fields(safe))
        found = _within(math.inf, partial(solve, overrides=pinned), run)
        draft = _reopened(found or draft, draft)
    return draft


def _own_job(posed: Question, found: Configuration, plan: PipelinePlan) -> HeterogeneousTraining:
    """Return the file's job, with all layouts that edits can express."""
    kept, is_binding = _preferred_sharding(found, plan)
    search = _overrides("search", kept if is_binding else found.search)
    with without_notes():
        return replace(posed, overrides=posed.changes + search).instance()


def _data_apart(
    overrides: Overrides, tokens: float | str | None
) -> tuple[dict[str, Any], Overrides]:
    """Return the fields of `job` that describe the data, and the other overrides."""
    changes = {format_path(path): value for path, value in parse_overrides(overrides)}
    paths = {f"{part}.{name}": name for part in ("job", "training") for name in _DATA}
    data = {name: changes.pop(path) for path, name in paths.items() if path in changes}
    return data | ({"tokens": read_tokens(tokens)} if tokens else {}), changes


def _supplied(
    path: Path, model: ModelSource | None, define: Mapping[str, object] | None, **fields: Any
) -> Supplied:
    given = Supplied(values={name: str(value) for name, value in (define or {}).items()}, **fields)
    return replace(given, model=reading.find_model(model, path.parent, given)) if model else given


def _placed(
    found: Configuration, model: Transformer, pools: Mapping[str, int], posed: Question
) -> tuple[reading.Placed, Result]:
    """Return the file's plan, in the order of the pools that explains its logged time best."""
    logged = found.step_time
    orders = islice(permutations(pools.items()), _POOL_ORDERS if logged else 1)
    placements = [reading.place(found, model, dict(order)) for order in orders]
    results = [_evaluated(posed.with_job(each.job), each.plan) for each in placements]
    errors = [abs(math.log(logged / x.value)) if x.value and logged else math.inf for x in results]
    best = next(at for at, error in enumerate(errors) if error <= min(errors) + _ORDER_MARGIN)
    return placements[best], results[best]


def _measurements(current: Result, seconds: float) -> list[Any]:
    """Return a logged run with the prediction for the file's job, which the search may change."""
    outcome = {"out_of_memory": True} if math.isinf(seconds) else {"step_time": f"{seconds} s"}
    run = {"plan": current.data()["plan"], **outcome}
    with without_notes(), suppress(InputError):
        instance = load_instance(training_instance(current), overrides={"measurements": [run]})
        return list(instance.data()["measurements"])
    note(f"A step of {seconds:g} s is impossible for this job, so it corrects no prediction.")
    return []


def _improved(
    configuration: Configuration, job: Mapping[str, Any], plan: PipelinePlan, view: View
) -> list[tuple[str, Any]]:
    """Return overrides for a job with its free switches on, and a search that includes its plan."""
    wanted = {**job, **configuration.improvements}
    if "adapter" in job:  # `--lora` changes only the rank of the file's adapter.
        wanted["adapter"] = configuration.job.get("adapter", {}) | job["adapter"]
    if needs_fp16(view.clusters):
        wanted["flash_attention"] = False
    changes = _overrides("job", wanted) + _overrides("search", configuration.search)
    if plan.micro_batch not in view.micro_batches:
        changes.append(("search.micro_batch", [*view.micro_batches, plan.micro_batch]))
    return changes


def _check_wishes(configuration: Configuration, wishes: Mapping[str, Any]) -> None:
    """Refuse arguments of `train` that no edit of the file can fulfil."""
    framework = configuration.job["framework"]
    for name, value in wishes.items():
        suits_trainer = name != "framework" or value in TRAINER_FRAMEWORKS
        suits_megatron = name == "precision" or value == framework
        if not (suits_trainer if framework in TRAINER_FRAMEWORKS else suits_megatron):
            message = f"`--{name} {value}` cannot be written into a file of {configuration.program}"
            raise refuse("choice-unsupported", message, "Plan that job without --from.", name)


def _overrides(part: str, fields: Mapping[str, Any]) -> list[tuple[str, Any]]:
    return [(f"{part}.{name}", value) for name, value in fields.items()]


def _preferred_sharding(found: Configuration, plan: PipelinePlan) -> tuple[dict[str, Any], bool]:
    """Return the sharding that takes the fewest edits, and whether the file must keep it."""
    if found.layout.recipe.uses_trainer or found.layout.uses_fsdp:
        return _sharding(plan), "sharding" in found.search
    return {"sharding": found.search.get("sharding", ["optimizer"])}, False


def _sharding(plan: PipelinePlan) -> dict[str, Any]:
    return {name: x for name, x in pinned_fields(plan).items() if name.startswith("shard")}


def _within(most: float, solve: Callable[..., Draft], run: Run) -> Draft | None:
    """Return what `solve` finds, if its step takes at most so many seconds."""
    with suppress(InputError), without_notes():  # The user's own changes may exclude it.
        found = solve(time_limit=run.remaining(), save_instance=None)
        return found if found.result.value and found.result.value <= most else None
    return None


def _evaluated(posed: Question, plan: PipelinePlan) -> Result:
    """Return the result of a plan, also of one that the default search leaves out."""
    pinned = _overrides("search", pinned_fields(plan))
    if plan.spread:
        pinned.append(("search.spread_stages", True))
    with without_notes():
        try:
            instance = replace(posed, overrides=posed.changes + pinned).instance()
        except InputError:  # The layout is impossible, and the evaluator says why.
            instance = posed.instance()
    return evaluate(instance, plan)


def _reopened(preferred: Draft, asked: Draft) -> Draft:
    """Return the draft of a narrowed search, with its plan on the instance that was asked."""
    if (plan := cast("PipelinePlan", preferred.result.plan)) == asked.result.plan:
        return asked
    result = admitted(training_instance(asked.summary.result), plan)
    return preferred._replace(summary=preferred.summary.model_copy(update={"result": result}))


def _setup(result: Result) -> Setup:
    view, plan = training_instance(result).view, cast("PipelinePlan", result.plan)
    first = plan.stages[0]
    layout = Degrees.of(plan).layout(view.training, first.tensor, first.recompute)
    return Setup(view.transformer, view.prices.sequence, layout, chunk_layers(plan))


def _proposal(
    configuration: Configuration,
    current: Result,
    caution: Caution,
    label: str,
    result: Result,
    *,
    changes_training: bool = False,
) -> Proposal:
    before, after = _setup(current), _setup(result)
    recipes = before.layout.recipe, after.layout.recipe
    # Only the files of the Trainer have settings for these fields.
    kinds = {(x.framework, x.adapter, x.optimizer, x.master_weights, x.offload) for x in recipes}
    changes = None
    if len(kinds) == 1 or all(recipe.uses_trainer for recipe in recipes):
        changes = configuration.changes(before, after)
        if (old := _ranks(current)) != (new := _ranks(result)):
            changes += (Change(name="GPUs in rank order", old=old, new=new),)
        if (old := _placement(current)) != (new := _placement(result)):
            changes += (Change(name="the placement of stages", old=old, new=new),)
        changes_training |= any(each.changes_training for each in changes)
    return Proposal(
        label=label,
        result=result,
        changes=changes,
        changes_training=changes_training,
        slowdown=caution.slowdown(result),
    )


def _placement(result: Result) -> str:
    """Return where a plan spreads its stages, which only the rank table of an export can do."""
    pools = sorted(cast("PipelinePlan", result.plan).spread)
    if not pools:
        return "consecutive GPUs"
    return f"spread over the nodes of {', '.join(pools)} (only in an exported script)"


def _ranks(result: Result) -> str:
    """Return the GPUs of a plan in the order of their ranks, as in `8 h100, 16 a100`."""
    plan = cast("PipelinePlan", result.plan)
    pools = (
        host.cluster
        for stage in plan.stages
        for host in stage.hosts
        for _ in range((host.replicas or plan.data) * plan.context * stage.tensor)
    )
    return ", ".join(f"{len(list(ranks))} {pool}" for pool, ranks in groupby(pools))
