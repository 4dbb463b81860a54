"""Generates the reference of import and export formats.

A format of a single problem is described on that problem's page, and any other on the shared page
`PAGE`. That page also has an index of all formats, and says which exports have been tested.
"""

import importlib
import inspect
from collections.abc import Iterable, Iterator, Sequence

from planner.catalog import Problem
from planner.formats.format import Format
from planner.reference.entries import Index, Section

PAGE = "reference/file_formats.md"


def format_lines(
    formats: Sequence[Format], problems: Sequence[Problem], index: Index
) -> Iterator[str]:
    """Yield the formats of each problem, then the sections of those that several share."""
    yield from ("## Formats by problem\n", "| problem | import | export |", "|---|---|---|")
    groups = {"all": [format for format in formats if not format.problems]}
    for problem in problems:
        groups[f"`{problem.name}`"] = [
            format for format in formats if problem.name in format.problems
        ]
    for name, group in groups.items():
        imports = _links(format for format in group if format.reads)
        exports = _links(format for format in group if format.writes)
        yield f"| {name} | {imports} | {exports} |"
    yield ""

    yield from _export_status([format for format in formats if format.writes])
    yield "## Shared formats\n"
    yield from format_sections(formats, PAGE, index)


def format_sections(formats: Sequence[Format], page: str, index: Index) -> Iterator[str]:
    """Yield a section for each format of a page: summary, module docstring and options."""
    for format in formats:
        section = _section(format)
        if section.page != page:
            continue

        directions = []
        if format.reads:
            directions.append("import")
        if format.writes:
            directions.append("export")
        suffixes = "".join(f", `{suffix}`" for suffix in format.suffixes)
        yield f"### {format.name}\n"
        yield f"{format.summary} ({' and '.join(directions)}{suffixes})\n"

        yield from _description(format, section, index)
        if format.options:
            options = {name: f": {text}" for name, text in format.options.items()}
            yield from index.listed(section, options)


def _description(format: Format, section: Section, index: Index) -> Iterator[str]:
    """Yield the docstring of a format's module without its first paragraph, if more follows."""
    # `read` and `write` name functions, as `package.module:function`.
    module_name, _, _ = str(format.read or format.write).partition(":")
    module = importlib.import_module(module_name)
    _, _, description = inspect.cleandoc(module.__doc__ or "").partition("\n\n")
    if not description:
        return

    # Of several formats in one module, the first gets the text, and the others link to it.
    first_section = index.entries.setdefault((module.__name__, description), section)
    if first_section == section:
        yield f"{description}\n"
    else:
        yield f"See [{first_section.title}]({first_section.url(section.page)}).\n"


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

    targeted = [(format, format.target) for format in exports if format.target is not None]
    tested = [(format, target) for format, target in targeted if target.loaded_in]
    untested = [(format, target) for format, target in targeted if not target.loaded_in]
    for format, target in tested + untested:
        loaded = f"**Yes**: {', '.join(target.loaded_in)}" if target.loaded_in else "No"
        yield f"| {_links([format])} | {target.program} | {loaded} | {target.note} |"
    yield ""


def _section(format: Format) -> Section:
    page = f"reference/problems/{format.problems[0]}.md" if len(format.problems) == 1 else PAGE
    return Section(page, format.name)


def _links(formats: Iterable[Format]) -> str:
    return ", ".join(f"[`{format.name}`]({_section(format).url(PAGE)})" for format in formats)
