"""The imports of generated code, each of which is given as `module:name`."""

from collections.abc import Sequence


def import_lines(imports: Sequence[str]) -> str:
    """Return one sorted import statement for each module."""
    names_by_module: dict[str, set[str]] = {}
    for imported in imports:
        module, name = imported.split(":")
        names_by_module.setdefault(module, set()).add(name)

    lines = []
    for module, names in sorted(names_by_module.items()):
        lines.append(f"from {module} import {', '.join(sorted(names))}")
    return "\n".join(lines)


def imported_name(imported: str) -> str:
    """Return the name in `module:name`."""
    return imported.partition(":")[2]
