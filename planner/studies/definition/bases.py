"""Reads the key `instance` of a study: the instances (bases) that its axes then change.

instance: fabric.yaml                  # A file of an instance or of a result.
instance: {problem: ..., ...}          # An inline instance.
instance: [small.yaml, large.yaml]     # Several of either kind.
"""

from pathlib import Path
from typing import Any

from planner.loading.documents.document import Document
from planner.loading.load import build_instance
from planner.loading.validation.versions import with_default_head
from planner.loading.words import quote
from planner.models.base.instance import Instance, Origin
from planner.models.base.sidecar import SidecarReader
from planner.studies.definition.cases import DESCRIPTIVE_FIELDS, Base
from planner.studies.definition.errors import ErrorCollector
from planner.studies.definition.fields import Fields
from planner.studies.definition.inputs import Inputs

INPUT_ERRORS = {
    "study-instance": (
        "The instances of a study belong to different problems, or one is listed twice.",
        "`instance: [fabric.yaml, project.yaml]`",
        "Make a study for each problem.",
    ),
}


def read_bases(
    fields: Fields,
    folder: Path,
    inputs: Inputs,
    sidecars: SidecarReader | None,
    errors: ErrorCollector,
) -> tuple[dict[str, Base], Instance]:
    """Return the bases by label, and the first as a loaded instance; raises `InputError`.

    Paths are relative to `folder`, and files are read through `inputs`. If `sidecars` is given, it
    supplies the data files instead, and all instances must be inline.
    """
    study = errors.document

    def read(index: int, given: str | dict[str, Any]) -> tuple[Document, Base]:
        if isinstance(given, dict):
            is_listed = isinstance(study.data["instance"], list)
            inline = study.part(("instance", index) if is_listed else ("instance",))
            # The defaults depend on the study's file, which the base will not know.
            document = with_default_head(inline)
            return document, Base(document.data, None, sidecars or inputs.reader(folder))

        if sidecars is not None:
            fix = "Give the instance inline."
            raise study.error(
                "study-instance", ("instance", index), "no file can be read here", fix
            )
        file = folder / given.replace("\\", "/")
        document = inputs.instance(file)
        return document, Base(document.data, file.name, inputs.reader(file.parent))

    bases: dict[str, Base] = {}
    instances: list[Instance] = []
    for index, given in enumerate(fields.instance):
        with errors.catching():
            document, base = read(index, given)
            instance = build_instance(document, (), base.read, Origin(source=base.source))
            instances.append(instance)

            label = given if isinstance(given, str) else instance.name
            problem = instances[0].problem
            if label in bases or instance.problem != problem:
                message = f"{quote(label)} is listed twice, or is not a `{problem}` instance"
                fix = "List instances of one problem, each with a unique name."
                raise study.error("study-instance", ("instance", index), message, fix)

            base.about = {key: getattr(instance, key) for key in DESCRIPTIVE_FIELDS}
            bases[label] = base

    errors.raise_if_any()
    return bases, instances[0]
