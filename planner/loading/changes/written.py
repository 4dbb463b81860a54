"""Keeps the user's input beside the validated instance, so that changes can start from it.

An instance has two forms. The *written* form, `instance._written`, keeps shorthands such as
`gpu: H100-80G`. The *canonical* form, `instance.data()`, is the result of validation. To save
space, the written form has the marker `SAME` in place of a bulky field, whose value is then taken
from the canonical form.
"""

from collections.abc import Mapping
from typing import Any

from pydantic_core import to_json

from planner.catalog import get
from planner.catalog.problem import resolve
from planner.loading.changes.entries import parent_paths
from planner.loading.documents.paths import Path
from planner.loading.documents.tree import at, exists, inside, put
from planner.loading.former_weights import with_stored_weights
from planner.loading.shared.keys import is_shared
from planner.models.base.instance import SAME, Instance

BULKY = 100_000
"""Bytes of JSON above which a top-level field, such as a list of flows, is not kept twice."""


def abridged(written: Mapping[str, Any]) -> dict[str, Any]:
    """Return the values of a document with `SAME` in place of bulky fields."""
    return {key: SAME if len(to_json(value)) > BULKY else value for key, value in written.items()}


def unabridged(written: Mapping[str, Any] | None, data: Mapping[str, Any]) -> dict[str, Any]:
    """Return `written` with bulky fields taken from the canonical `data`; `data` if it is None."""
    if written is None:
        return dict(data)
    whole = {key: data.get(key) if value == SAME else value for key, value in written.items()}
    return with_stored_weights(whole, data)


def for_result(instance: Instance) -> dict[str, Any]:
    """Return the written form to store in a result."""
    written = abridged(instance.data()) if instance._written is None else dict(instance._written)

    # A result's data has values in place of catalogue names, such as those of GPUs. So a field
    # with such names cannot be restored from there, and is kept whatever its size.
    fields_with_names = [key for key in instance._named_figures() if written.get(key) == SAME]
    if fields_with_names:
        data = instance.data()
        written |= {key: data[key] for key in fields_with_names}
    return written


def refitted_fields(instance: Instance) -> dict[str, Any]:
    """Return the field `measurements` if the constants have changed since it was stored."""
    hook = get(instance.problem).after_refit
    stored = getattr(instance, "measurements", ())
    if not hook or not stored:
        return {}

    runs = resolve(hook)(instance)
    return {} if runs == stored else {"measurements": [run.model_dump(mode="json") for run in runs]}


def for_change(instance: Instance, *paths: Path) -> dict[str, Any]:
    """Return what the user wrote, with any shorthand on the way to `paths` written out.

    `gpu: H100-80G` has no field `memory` to change, but its canonical form has.
    """
    data = instance.data()
    written = unabridged(instance._written, data) | refitted_fields(instance)
    problem = get(instance.problem)

    # A shared description (`cluster`, `model` or `job`) stays as written. The canonical form holds
    # the fields that were derived from it, not a longer form of the description.
    own_paths = [
        path for path in paths if not is_shared(str(path[0]), inside(written, path[0]), problem)
    ]

    # A shorthand has another type than its canonical form, such as a text instead of a mapping.
    for parent in parent_paths(data, own_paths):
        is_in_both = exists(written, parent) and exists(data, parent)
        if is_in_both and type(at(written, parent)) is not type(at(data, parent)):
            written = put(written, parent, at(data, parent))
    return written
