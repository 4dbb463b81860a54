"""Correction of one unknown key, so that validation can go on, and the fix to suggest for it.

The key is moved to the field that it probably means, or else removed. `data` is the user's file,
and `template.data` is the problem's example file. The template also answers two questions:

    template.meant(path, data)     the path of the field that an unknown key means, or `None`
    template.fields(path, data)    the names of the fields that the mapping at `path` may have
"""

from typing import Any

from planner.loading.documents.document import Document
from planner.loading.documents.paths import Path, format_path
from planner.loading.documents.tree import at, exists, put, remove
from planner.loading.shared.keys import shared_paths
from planner.loading.validation.synonyms import advice_on_key, meant_field, unit_in
from planner.loading.validation.template import DERIVED_FROM, Template
from planner.loading.words import choices, quote
from planner.models.base.errors import Finding

_MAX_LISTED_FIELDS = 20
"""Fields that an error lists."""
_MODEL_FORMS = (
    "Name the model, as in `model: llama-2-13b` or `model: {file: config.json}`, or give its "
    "shape: `model: {kind: transformer, layers: 40, hidden: 5120, heads: 40, vocabulary: 32000}`."
)


def correct_unknown_key(
    document: Document, path: Path, template: Template
) -> tuple[Document, Finding]:
    """Return the document with an unknown key corrected or removed, and the error."""
    data = document.data
    message = f"there is no field {quote(path[-1])} here"
    meant = template.meant(path, data)

    # Unlike a key in the file, an override may mean a field that is already given.
    if path in document.touched:
        parent = path[:-1]
        if sibling := meant_field(path, template.fields(parent, data)):
            meant = (*parent, sibling)

    # A job needs the model's layers, so renaming a key to `parameters` would not help. The search
    # for further errors goes on with the template's model.
    is_size_of_model = path[:-1] == ("model",) and meant in (None, ("model", "parameters"))
    if path == ("constraints",) and isinstance(at(data, path), list):
        message = f"`{template.problem.name}` takes no `constraints`"
        fix = "Use the problem's own fields, or add constraints in Python with `planner.formulate`."
        corrected = document.changed(remove(data, path))
    elif is_size_of_model and _model_lacks_layers(data, template):
        message = "the model has neither a name nor `kind: transformer` with a full shape"
        fix = _MODEL_FORMS
        corrected = document.changed(data | {"model": template.data["model"]})
    elif meant is not None:
        corrected, suggestion = _renamed(document, path, meant, template)
        fix = f"Did you mean `{suggestion}`?"
        if len(meant) == 1 and len(path) > 1:
            fix = f"Did you mean `{suggestion}` at the top of the file?"
    else:
        corrected, fix = _without_unknown_key(document, path, template)
    return corrected, document.finding("unknown-key", path, message, fix, at_key=True)


def _without_unknown_key(
    document: Document, path: Path, template: Template
) -> tuple[Document, str]:
    """Return the document without a key that means no field, and the fix.

    If the key holds a mapping, the keys inside it that do mean a field are moved there first.
    """
    data = document.data
    section = at(data, path)
    moves = []
    if isinstance(section, dict):
        for key in section:
            if target := template.meant((*path, key), document.data):
                document, suggestion = _renamed(document, (*path, key), target, template)
                moves.append(f"{quote(key)} as `{suggestion}`")

    fix = _advice_on_quantity(path, data, template) or _allowed_fields_text(
        path[:-1], data, template
    )
    if moves:
        fix = f"Write its {', '.join(moves)}. {fix}"
    return document.changed(remove(document.data, path)), fix


def _renamed(
    document: Document, path: Path, meant: Path, template: Template
) -> tuple[Document, str]:
    """Return the document with the key at `path` moved to `meant`, and the text to suggest."""
    is_sibling = meant[:-1] == path[:-1]
    suggestion = format_path(meant[-1:] if is_sibling else meant)

    # A unit moves from the key to the value: `bandwidth_gbps: 100` is `bandwidth: 100 Gbit/s`.
    value = at(document.data, path)
    unit = unit_in(str(path[-1]))
    is_quantity = any(kind.dimension for kind in template.kinds(meant, document.data))
    if unit and is_quantity and isinstance(value, int | float):
        document = document.changed(put(document.data, path, f"{value} {unit}"))
        suggestion += f": {value} {unit}"
    return moved_or_dropped(document, path, meant), suggestion


def moved_or_dropped(document: Document, path: Path, target: Path) -> Document:
    """Move the value at `path` to `target`, or drop it if that would overwrite another value."""
    other_data = remove(document.data, path)
    if _is_vacant(other_data, target):
        return document.moved(path, target)
    return document.changed(other_data)


def _is_vacant(data: Any, path: Path) -> bool:
    """Return whether `path` is unused, and each value on the way is absent or can be entered."""
    for depth, step in enumerate(path):
        container = list if isinstance(step, int) else dict
        if not isinstance(at(data, path[:depth]), container | None):
            return False
    return not exists(data, path)


def _model_lacks_layers(data: Any, template: Template) -> bool:
    """Return whether the file needs a `job`, but its `model` is in a form without `layers`."""
    # A file with a `topology` and no `job` is in the problem's own fields, and needs no job.
    uses_own_fields = "topology" in data and "job" not in data
    needs_job = "job" in template.descriptions and not uses_own_fields
    return needs_job and "layers" not in template.fields(("model",), data)


def _advice_on_quantity(path: Path, data: Any, template: Template) -> str:
    """Return how to state a known quantity that has no field of its own, or ""."""
    # Advice about `pools` also applies to a key inside a pool, and to a top-level key if the
    # template has a cluster.
    context = [*template.data, *template.fields(path[:-1], data)]
    if is_key_of_pool(path) or (len(path) == 1 and "cluster" in template.data):
        context.append("pools")
    return advice_on_key(str(path[-1]), context)


def is_key_of_pool(path: Path) -> bool:
    """Return whether a path has the form `cluster.pools[i].KEY`."""
    return path[:-2] == ("cluster", "pools")


def _allowed_fields_text(parent: Path, data: Any, template: Template) -> str:
    """Return the fix that says what the mapping at `parent` may hold."""
    is_derived = len(parent) == 1 and parent[0] in template.derived
    if is_derived and shared_paths(data, template.problem):  # The file has descriptions.
        source = DERIVED_FROM[str(parent[0])]
        return f"`{parent[0]}` is derived from `{source}`, as in `{template.sample((source,))}`."

    fields = template.fields(parent, data)
    if not parent:
        fields = [name for name in fields if name not in template.derived or name in data]
    fix = f"The fields are {choices(fields, _MAX_LISTED_FIELDS)}"
    if len(fields) > _MAX_LISTED_FIELDS:
        fix += f", which `planner schema {template.problem.name}` prints"
    return f"{fix}."
