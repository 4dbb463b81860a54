"""Merging of the fields that a user gave over derived ones, and the origin of each merged field.

The derived fields, such as `topology`, come from the *descriptions* `cluster`, `model` and `job`.
All values are plain data, and a `Path` is a tuple of keys and list positions.
"""

from collections.abc import Mapping
from typing import Any

from planner.loading.documents.paths import Path, format_path, parse_path
from planner.loading.documents.tree import exists


def merged_over(derived: Any, given: Any, path: Path, overruled_paths: list[Path]) -> Any:
    """Return the user's `given` value at `path`, completed from the `derived` one.

    Mappings of the same `kind` merge key by key. Any other given value replaces the derived one,
    and its path is appended to `overruled_paths` if the two differ.
    """
    if not _can_merge(derived, given):
        if given != derived:
            overruled_paths.append(path)
        return given

    merged = derived | given
    for key in derived:
        if key in given:
            merged[key] = merged_over(derived[key], given[key], (*path, key), overruled_paths)
    return merged


def _can_merge(derived: Any, given: Any) -> bool:
    if not (isinstance(derived, dict) and isinstance(given, dict)):
        return False
    # A mapping without a `kind` is compatible with any.
    return "kind" not in given or given["kind"] == derived.get("kind", given["kind"])


def source_of_field(
    sources: Mapping[str, str], own_fields: dict[str, Any], written: dict[str, Any], path: Path
) -> Path | None:
    """Return the place in a description that a field was derived from; `None` if it was given.

    `sources` maps prefixes of paths, and the longest prefix counts. With the entry
    `{"clusters[0]": "cluster.pools[1]"}`, `clusters[0].nodes` comes from `cluster.pools[1].nodes`.
    `written` is all that the user wrote, and `own_fields` is that without the descriptions.
    """
    if exists(own_fields, path):
        return None

    for depth in range(len(path), 0, -1):
        source = sources.get(format_path(path[:depth]))
        if source is None:
            continue

        # The value may be a default, so go up to the nearest place that the user wrote.
        source_prefix, _ = parse_path(source)
        place = (*source_prefix, *path[depth:])
        while not exists(written, place):
            place = place[:-1]
        return place or None
    return None
