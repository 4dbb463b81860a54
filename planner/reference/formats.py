"""The reference of import and export formats: an index, the export status and their options."""

import importlib
import inspect
from collections.abc import Iterable, Iterator, Sequence

from planner.catalog import Problem
from planner.formats.format import Format
from planner.reference.entries import Index, Section

PAGE = "reference/file_formats.md"


def format_lines(
    kinds: Sequence[Format], problems: Sequence[Problem], index: Index
) -> Iterator[str]:
    """Yield the formats of each problem, then the sections of those that several share."""
    yield from ("## Formats by problem\n", "| problem | import | export |", "|---|---|---|")
    groups = {"all": [kind for kind in kinds if not kind.problems]}
    for problem in problems:
        groups[f"`{problem.name}`"] = [kind for kind in kinds if problem.name in kind.problems]
    for name, group in groups.items():
        imports = _links(kind for kind in group if kind.reads)
        exports = _links(kind for kind in group if kind.writes)
        yield f"| {name} | {imports} | {exports} |"
    yield ""
    yield from _export_status([kind for kind in kinds if kind.writes])
    yield "## Shared formats\n"
    yield from format_sections(kinds, PAGE, index)


def format_sections(kinds: Sequence[Format], page: str, index: Index) -> Iterator[str]:
    """Yield a section for each format of a page: summary, module docstring and options."""
    for kind in kinds:
        if _section(kind).page != page:
            continue
        ways = [way for way, has in (("import", kind.reads), ("export", kind.writes)) if has]
        suffixes = "".join(f", `{suffix}`" for suffix in kind.suffixes)
        yield f"### {kind.name}\n"
        yield f"{kind.summary} ({' and '.join(ways)}{suffixes})\n"
        module = importlib.import_module(str(kind.read or kind.write).partition(":")[0])
        if about := inspect.cleandoc(module.__doc__ or "").partition("\n\n")[2]:
            origin = index.entries.setdefault((module.__name__, about), _section(kind))
            is_first = origin == _section(kind)
            yield f"{about}\n" if is_first else f"See [{origin.title}]({origin.url(page)}).\n"
        if kind.options:
            options = {name: f": {text}" for name, text in kind.options.items()}
            yield from index.listed(_section(kind), options)


def _export_status(exports: Sequence[Format]) -> Iterator[str]:
    """Yield the table that says which exports their target programs have loaded."""
    yield "## Export status\n"
    yield (
        "**Yes** means that the program's own code has loaded the export on a CPU, in a test under "
        '`tests/peers`. "No" means that only our own tests have read it. No export has run on a '
        "GPU cluster or a quantum network. Exports that are not listed have no target program.\n"
    )
    yield "| export | target program | loaded by the program | notes |"
    yield "|---|---|---|---|"
    targeted = [(kind, kind.target) for kind in exports if kind.target is not None]
    for kind, target in sorted(targeted, key=lambda pair: not pair[1].loaded_in):
        loaded = f"**Yes**: {', '.join(target.loaded_in)}" if target.loaded_in else "No"
        yield f"| {_links([kind])} | {target.program} | {loaded} | {target.note} |"
    yield ""


def _section(kind: Format) -> Section:
    page = f"reference/problems/{kind.problems[0]}.md" if len(kind.problems) == 1 else PAGE
    return Section(page, kind.name)


def _links(kinds: Iterable[Format]) -> str:
    return ", ".join(f"[`{kind.name}`]({_section(kind).url(PAGE)})" for kind in kinds)
