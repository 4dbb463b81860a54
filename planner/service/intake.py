"""From the body of a request to an instance, a solve or a study, within the server's limits.

Nothing is read from the server's disk: every file that a request names must come with it. A solve
runs on the machinery of studies, as a batch of one task. A task is a list of *changes* (paths with
new values) to a `Base`, which is the instance as it was written, with its data files.
"""

from collections.abc import Mapping
from dataclasses import replace
from typing import Annotated, Any

from pydantic import ConfigDict, Field

from planner.api.limits import read_seconds
from planner.api.request import check_options, choose_method, prepared, request
from planner.api.schemes import with_scheme
from planner.catalog import get
from planner.loading.changes.overrides import Override, parse_overrides
from planner.loading.documents.document import Document, from_data
from planner.loading.documents.paths import format_path
from planner.loading.documents.tree import at
from planner.loading.load import build_instance
from planner.loading.migration import current_method
from planner.loading.validation.records import validate_record
from planner.models.base.docstrings import field_descriptions
from planner.models.base.errors import InputError, refuse
from planner.models.base.instance import Instance, Origin
from planner.service.bodies import (
    EXAMPLE,
    Body,
    Files,
    Filled,
    InstanceBody,
    SolveBody,
    Written,
)
from planner.service.sent_files import SentFiles, document_of
from planner.service.settings import Settings
from planner.service.training_bodies import SizingBody
from planner.solvers.resources import cores
from planner.studies.definition.cases import Base
from planner.studies.definition.fields import Fields
from planner.studies.running.batch import Batch, Task
from planner.studies.study import Study

# For the reference of errors: the meaning of each code, an example and the fix.
INPUT_ERRORS = {
    "server-limit": (
        "A request asks for more time, memory, cases or threads than the server allows.",
        "`time_limit: 2 h`",
        "Ask for less, or use the command line.",
    ),
}


def _add_study_keys(schema: dict[str, Any]) -> None:
    """Add the keys of a study file, and an example, to the JSON schema of `StudyBody`."""
    for name in Fields.model_fields:
        schema["properties"].setdefault(name, {"description": field_descriptions(Fields).get(name)})
    axes = {"activities[0].duration": [1, 2]}
    schema["examples"] = [{"study": 1, "instance": EXAMPLE, "axes": axes}]


class StudyBody(Body):
    """A study file as data. An instance is its text, its data, or the name of one of `files`."""

    # The loader checks the other keys, as it does for a file.
    model_config = ConfigDict(extra="allow", json_schema_extra=_add_study_keys)

    study: Annotated[int, Field(ge=1, le=1)] | str
    """1, beside the other keys; or the whole text of a study file in their place."""
    sizing: SizingBody | None = None
    """Set by `POST /sizing`: its sizes replace the cases, and those between them are bisected."""
    previous: str | None = None
    """Id of an earlier study. Its cases are kept, so only new, changed or unfinished ones run."""
    form: Filled | None = None
    """The values of the form that made this request. They are only shown, never applied."""
    form_changes: list[str] = Field(default=[])
    """The further `path=value` texts that came with that form; likewise only shown."""


def changes_of(body: InstanceBody, data: Any) -> list[Override]:
    """Return the changes to an instance's data as paths and plain values; raises `InputError`."""
    given: list[Any] = list(
        body.changes.items() if isinstance(body.changes, dict) else body.changes
    )

    # `recommend` adds the change `SIMPLEST`, which prefers a simpler layout of a training job if it
    # is nearly as fast. That change comes first, so that the user's own changes override it.
    is_training_job = at(data, ("problem",)) == "heterogeneous_training" and "model" in data
    if isinstance(body, SolveBody) and body.recommend and is_training_job:
        # Every worker imports this module, and most need no training modules.
        from planner.api.training.question import SIMPLEST

        given.insert(0, SIMPLEST)
    return parse_overrides(given, "changes")


def load(body: InstanceBody, document: Document | None = None) -> tuple[Instance, Base]:
    """Return the changed instance, and the unchanged one for workers; raises `InputError`."""
    document = document or document_of(body.instance, body.file_name, body.files)
    base = Base(document.data, source=document.file, reader=SentFiles(body.files))
    changes = changes_of(body, document.data)
    # The origin records the file and the changes from which the instance is built.
    origin = Origin(source=base.source, overrides={format_path(key): new for key, new in changes})
    return build_instance(document, changes, base.read, origin, "changes"), base


def batch_of(body: SolveBody, settings: Settings, identity: str) -> Batch:
    """Return a queued solve as a batch of one task; raises `InputError` and `CapabilityError`."""
    instance, base = load(body)

    # An earlier release may have queued it, with a method that was removed since.
    body = body.model_copy(update={"method": current_method(instance.problem, body.method)})
    return batch_of_instance(instance, base, body, settings, identity)


def time_limit(body: SolveBody, settings: Settings) -> float:
    """Return the seconds that a solve may take; raises `InputError`."""
    given = settings.time if body.time_limit is None else body.time_limit  # Seconds, or as `2 min`.
    seconds = read_seconds(given) if isinstance(given, str) else given
    if seconds > settings.max_time:
        message = f"this server limits a solve to {settings.max_time:g} s"
        fix = "Ask for less, or start it with a longer --max-time."
        raise refuse("server-limit", message, fix, "time_limit")
    return seconds


def study_of(body: StudyBody, settings: Settings) -> Study:
    """Return the study of a request, within the limits of the server; raises `InputError`."""
    return study_of_document(study_document(body), body.files, settings)


def study_document(body: StudyBody) -> Document:
    """Return the study as it was written; keys beside a text replace those in it."""
    keys: Mapping[str, Any] = body.model_extra or {}
    if not isinstance(body.study, str):
        return from_data({"study": body.study, **keys})
    document = document_of(body.study, "study", body.files)
    if not isinstance(document.data, dict):
        return document

    # Errors in the replaced keys are attributed to the body, not to a line of the text.
    touched = tuple((key,) for key in keys)
    return document.changed(
        document.data | from_data(keys).data, touched=touched, touched_by="body"
    )


def batch_of_instance(
    instance: Instance, base: Base, body: SolveBody, settings: Settings, identity: str
) -> Batch:
    """Return the batch for what `load` has returned; `identity` is the id of the job."""
    asked = request(
        budget=None,
        time_limit=time_limit(body, settings),
        gap=body.gap,
        workers=None,
        seed=body.seed,
        options=body.options,
        progress=None,
    )

    # Refuse a wrong method or option early; the worker chooses the method again. `body.method` may
    # name a scheme, which is a method together with changes to the instance. `prepared` fills in
    # fields that need a search, for which this check allows no time.
    problem = get(instance.problem)
    changed, method_name, _ = with_scheme(instance, body.method, asked)
    method, _ = choose_method(problem, prepared(changed, time_limit=0.0), method_name)
    check_options(problem, method, body.options)

    changes = tuple(changes_of(body, base.data))
    task = Task(id=identity, changes=changes, method=body.method, seed=body.seed)
    # A time limit that the user did not ask for only guards against an endless solve.
    budget = replace(asked.budget, is_safeguard=body.time_limit is None)
    return Batch(
        instance.problem, bases=(base,), budget=budget, options=asked.options, tasks=(task,)
    )


def study_of_document(document: Document, files: Files, settings: Settings) -> Study:
    """Return a study with its instances inlined and the server's limits; raises `InputError`."""
    if not isinstance(document.data, dict) or "problem" in document.data:  # A key of instances.
        return Study(
            document, sidecars=SentFiles(files)
        )  # This is no study, and `Study` reports why.
    document, fields = validate_record(document, Fields)
    limits = _checked_limits(document, fields, settings)

    # A study file gives one instance or a list; `fields.instance` holds a sequence in both cases.
    inlined = [inlined_instance(document, given, files) for given in fields.instance]
    instance = inlined if isinstance(document.data["instance"], list) else inlined[0]
    data = document.data | {"instance": instance, "limits": limits}
    study = Study(document.changed(data), sidecars=SentFiles(files))

    # `limits` now always has a time, so the study cannot tell whether the user gave it.
    study._has_default_time = "time" not in fields.limits.model_fields_set
    return study


def _checked_limits(study: Document, fields: Fields, settings: Settings) -> dict[str, Any]:
    """Return the limits of a study with the server's defaults; refuse any above its maxima."""
    limits: dict[str, Any] = {"time": settings.time, "cases": settings.cases}
    limits |= fields.limits.model_dump(exclude_unset=True)

    maxima = {"time": settings.max_time, "cases": settings.cases, "threads": cores()}
    for key, maximum in maxima.items():
        if limits.get(key, 0) > maximum:
            message = f"this server allows at most {maximum:g}"
            if key == "time":
                message += " s"
            fix = "Ask for less, or use `planner study run`."
            raise study.error("server-limit", ("limits", key), message, fix)
    return limits


def inlined_instance(study: Document, given: Written, files: Files) -> Any:
    """Return the data of an instance of a study; errors of a text have the lines of that text."""
    if not isinstance(given, str):
        return given
    try:
        _, base = load(InstanceBody(instance=given, files=files))
    except InputError as error:
        # An error without a place of its own points at the study's key `instance`. The blank
        # finding serves only to look up where that key is.
        place = study.finding("", ("instance",), "", "")
        raise InputError(
            finding
            if finding.file
            else replace(finding, file=place.file, line=place.line, path=place.path)
            for finding in error.findings
        ) from None
    return base.data
