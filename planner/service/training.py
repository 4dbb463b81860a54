"""`planner train` for requests: an instance, a sizing, or the diagnosis of a file.

A `Question` is a model, a job and given GPUs, from which an instance is built. A *sizing* asks how
many GPUs a job needs; it is a `Purchase`, and runs as a study with one case per size. A *diagnosis*
evaluates the layout in a user's training script or configuration.
"""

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
from planner.service.training_bodies import (
    Diagnosed,
    DiagnosisBody,
    SizingBody,
    TrainingBody,
    TrainingChoices,
)
from planner.service.uploads import check_sent, in_upload_folder
from planner.service.workspace import logged

_ARGUMENTS = {"batch", "sequence", "precision", "framework", "tokens", "lora", "qlora", "optimizer"}
"""The fields of a request that `job_fields` and `purchase` take as arguments of the same name."""


def choices() -> TrainingChoices:
    """Return what the fields of the form may be."""
    option_types = {"optimizer": Optimizer, "loss": Loss, "kernels": Kernels}
    options = {name: get_args(literal) for name, literal in option_types.items()}
    return TrainingChoices(
        models=sorted(model_catalog()),
        gpus=list(catalog("gpus")),
        frameworks=list(get_args(Framework)),
        precisions=list(get_args(Precision)),
        options=options | {"offload": ["optimizer"]},
    )


def posed(body: TrainingBody) -> Imported:
    """Return the instance for a model, GPUs and a batch; raises `InputError`."""
    job = job_fields(**body.model_dump(include=_ARGUMENTS))
    # Messages that are logged while the instance is built become notes for the client.
    with in_upload_folder(body.files), logged() as records:
        cluster_file = None  # A request gives only GPU counts.
        asked = question(_model(body), body.gpus, cluster_file, job, _overrides(body), body.price)
        view = asked.instance().view

    # A note warns if the chosen framework cannot build this model.
    refusal = why_unbuildable(view.training.effective_framework, view.transformer, body.sequence)
    return instance_file(asked, [*(record.getMessage() for record in records), refusal])


def instance_file(asked: Question, notes: Iterable[str | None] = ()) -> Imported:
    """Return a question as the body of a solve; raises `InputError`."""
    instance = asked.instance()
    stem = re.sub(r"[^\w.-]+", "_", instance.name)  # `llama 8b (test)` gives `llama_8b_test_`.
    return Imported(
        # From GPU counts alone, nodes and NICs are assumed, and the text says so in a comment.
        instance=text_of(instance, is_assumed=bool(asked.gpus)),
        file_name=f"{stem}.yaml",
        notes=tuple(dict.fromkeys(filter(None, notes))),
    )


def purchase_of(body: SizingBody) -> Purchase:
    """Return a sizing question; raises `InputError`."""
    arguments = body.model_dump(include=_ARGUMENTS | {"gpus", "price", "deadline"})
    with in_upload_folder(body.files):
        return purchase(_model(body), overrides=_overrides(body), **arguments)


def sizing_request(
    body: SizingBody, sizes: Sequence[str] = (), stored: StudyBody | None = None
) -> StudyBody:
    """Return the study that solves a job on each of `sizes`; raises `InputError`.

    A size reads like `H100:64`. By default the counts double across the ranges in `body.gpus`.
    `stored` is the request with which a running or finished sizing was started.
    """
    asked = purchase_of(body)
    # `read_gpus` returns one entry per type of GPU, and a size has only one type.
    fields = asked.study([read_gpus(size)[0] for size in sizes] or asked.sizes)

    # Stored cases are looked up by their instance. Keep the one that the study began with, since
    # the server may have been upgraded to a version with other defaults.
    if stored is not None:
        fields["instance"] = study_document(stored).data["instance"]
    return StudyBody(study=study_text(fields), sizing=body)


def diagnosed(body: DiagnosisBody) -> Diagnosed:
    """Return the diagnosis of an uploaded configuration; raises `InputError`."""
    check_sent(body.file, body.files)
    arguments = body.model_dump(exclude={"file", "files", "mean_sequence"})
    overrides = {"job.mean_sequence": body.mean_sequence} if body.mean_sequence else {}
    with in_upload_folder(body.files):
        found = diagnose(body.file, root=Path.cwd(), overrides=overrides, **arguments)
    return Diagnosed(outline=outline(found), result=found.result.model_dump_json(by_alias=True))


def _model(body: TrainingBody) -> Path | str:
    """Return the uploaded `config.json` or the catalog's name; any other model is refused."""
    if body.model in body.files:
        return Path(body.model)

    # `question` would take an unknown name for a path of the server or a repository to download.
    name: str = catalog_entry(model_fields_of, body.model)["name"]
    return name


def _overrides(body: TrainingBody) -> dict[str, Any]:
    """Return the given fields that are set by path, not as arguments of `job_fields`."""
    fields = {f"job.{name}": getattr(body, name) for name in ("loss", "kernels", "offload")}
    if body.model in body.files:
        # Exports name the model's source as its checkpoint, which an upload's folder is not.
        fields["model.source"] = "uploaded"
    fields["name"] = body.name
    return {path: value for path, value in fields.items() if value}
