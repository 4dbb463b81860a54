"""The forms for `planner train`: an instance, a sizing question, or the diagnosis of a file."""

import re
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, get_args

from planner.api.training.diagnosis import diagnose
from planner.api.training.diagnosis_text import outline
from planner.api.training.purchase import Purchase, purchase, study_text
from planner.api.training.question import Question, job_fields, question, text_of
from planner.formats.frameworks.buildable import why_unbuildable
from planner.loading.shared.gpus import read_gpus
from planner.loading.shared.sources import catalog_entry
from planner.models.descriptions.catalog import model_catalog, model_fields_of
from planner.models.descriptions.hardware import catalog
from planner.models.descriptions.job import Framework, Kernels, Loss, Optimizer, Precision
from planner.service.bodies import Imported
from planner.service.intake import StudyBody, study_document
from planner.service.solves import logged
from planner.service.training_bodies import (
    Diagnosed,
    DiagnosisBody,
    SizingBody,
    TrainingBody,
    TrainingChoices,
)
from planner.service.uploads import check_sent, laid_out

_ARGUMENTS = {"batch", "sequence", "precision", "framework", "tokens", "lora", "qlora", "optimizer"}


def choices() -> TrainingChoices:
    """Return what the fields of the form may be."""
    options = {"optimizer": Optimizer, "loss": Loss, "kernels": Kernels}
    return TrainingChoices(
        models=sorted(model_catalog()),
        gpus=list(catalog("gpus")),
        frameworks=list(get_args(Framework)),
        precisions=list(get_args(Precision)),
        options={name: get_args(kind) for name, kind in options.items()}
        | {"offload": ["optimizer"]},
    )


def posed(body: TrainingBody) -> Imported:
    """Return the instance for a model, GPUs and a batch; raises `InputError`."""
    job = job_fields(**body.model_dump(include=_ARGUMENTS))
    with laid_out(body.files), logged() as records:
        asked = question(_model(body), body.gpus, None, job, _overrides(body), body.price)
        view = asked.instance().view
    refusal = why_unbuildable(view.training.effective_framework, view.transformer, body.sequence)
    return instance_file(asked, [*(record.getMessage() for record in records), refusal])


def instance_file(asked: Question, notes: Iterable[str | None] = ()) -> Imported:
    """Return a question as the body of a solve; raises `InputError`."""
    instance = asked.instance()
    stem = re.sub(r"[^\w.-]+", "_", instance.name)
    return Imported(
        instance=text_of(instance, is_assumed=bool(asked.gpus)),
        file_name=f"{stem}.yaml",
        notes=tuple(dict.fromkeys(filter(None, notes))),
    )


def purchase_of(body: SizingBody) -> Purchase:
    """Return a sizing question; raises `InputError`."""
    arguments = body.model_dump(include=_ARGUMENTS | {"gpus", "price", "deadline"})
    with laid_out(body.files):
        return purchase(_model(body), overrides=_overrides(body), **arguments)


def sizing_request(
    body: SizingBody, sizes: Sequence[str] = (), stored: StudyBody | None = None
) -> StudyBody:
    """Return the study of some sizes, by default of the doublings; raises `InputError`."""
    asked = purchase_of(body)
    fields = asked.study([read_gpus(size)[0] for size in sizes] or asked.sizes)
    if stored is not None:  # Today's defaults would give its cases other identities.
        fields["instance"] = study_document(stored).data["instance"]
    return StudyBody(study=study_text(fields), sizing=body)


def diagnosed(body: DiagnosisBody) -> Diagnosed:
    """Return the diagnosis of an uploaded configuration; raises `InputError`."""
    check_sent(body.file, body.files)
    arguments = body.model_dump(exclude={"file", "files", "mean_sequence"})
    data = {"job.mean_sequence": body.mean_sequence} if body.mean_sequence else {}
    with laid_out(body.files):
        found = diagnose(body.file, root=Path.cwd(), overrides=data, **arguments)
    return Diagnosed(outline=outline(found), result=found.result.model_dump_json(by_alias=True))


def _model(body: TrainingBody) -> Path | str:
    # `question` would take any other text for a path or a repository to download.
    is_file = body.model in body.files
    return Path(body.model) if is_file else catalog_entry(model_fields_of, body.model)["name"]


def _overrides(body: TrainingBody) -> dict[str, Any]:
    fields = {f"job.{name}": getattr(body, name) for name in ("loss", "kernels", "offload")}
    if body.model in body.files:  # Else an export takes the upload's folder for the checkpoint.
        fields["model.source"] = "uploaded"
    return {path: value for path, value in (fields | {"name": body.name}).items() if value}
