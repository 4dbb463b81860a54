"""Measured bandwidths between all pairs of workers, as a square table; 0 or `-` for no link.

The first row and the first column name the workers. Entries are in the unit that the corner or
`unit` gives, else in Gbit/s. The option `latency` names a second table of the same form, in ms.
The slower direction of a pair counts. Commas, semicolons, tabs or spaces separate cells.
"""

import re
from itertools import combinations, permutations
from pathlib import Path

from planner.formats.accounting import note
from planner.formats.format import Format
from planner.formats.gossip_rates.gossip.attributes import number
from planner.formats.gossip_rates.gossip.links import OPTIONS
from planner.formats.gossip_rates.gpus.matrices import find_matrices
from planner.formats.gossip_rates.gpus.tools import format_of_output, refuse_known
from planner.formats.graphs.one_way import note_one_way
from planner.formats.options import Options
from planner.formats.sample import Match, Sample
from planner.formats.source import Source
from planner.formats.yaml_writer import InstanceData
from planner.loading.data_files.decimal_signs import Row, TableError, write_points
from planner.loading.data_files.rows import find_separator, read_rows, trimmed
from planner.loading.words import in_lines, quote

FORMAT = Format(
    name="link-matrix",
    summary=(
        "A square matrix of measured bandwidths between workers or sites; latencies are optional."
    ),
    problems=("gossip_rates", "wan_training"),
    suffixes=(".csv", ".txt"),
    read="planner.formats.gossip_rates.link_matrix:read",
    signature="planner.formats.gossip_rates.link_matrix:signature",
    options={
        **OPTIONS,
        "problem": (
            "`gossip_rates` (default), or `wan_training`, which takes only the option `unit`"
        ),
        "unit": "unit of the entries (default: that in the corner, else 1 Gbit/s)",
        "latency": "file with a matrix of latencies in ms, in the same layout (default: none)",
    },
)
_NONE = re.compile(r"|-|x|none|null|nan|n/a|0*\.?0*|0[.0]*e[+-]?[0-9]+", re.IGNORECASE)
_HEADER_WITHIN = 8
"""Rows in which recognition looks for the header and two rows; titles may come first."""
_FORM = "Write the names in the first line, then one line per worker: its name and a number each."


def signature(sample: Sample) -> Match:
    """Match a table of numbers whose rows have the names of its columns, in the same order."""
    lines = [line for line in sample.first_lines if not line.startswith("#")]
    rows = [row for line in lines if (row := re.findall(r'[^\s,;"]+', line))][:_HEADER_WITHIN]
    # Below a title, a row that ends in a number is data and not the header.
    headers = [at for at in range(len(rows) - 2) if at == 0 or not _is_entry(rows[at][-1])]
    starts = (rows[at : at + 3] for at in headers)
    name = next((start[1][0] for start in starts if _begins_matrix(*start)), None)
    if name is None or sample.has(r"\A\s*[\[{<]") or format_of_output(sample) is not None:
        return Match.NO
    # Numbered rows and columns are as likely to be layers and experts.
    return Match.POSSIBLE if name[0].isdigit() else Match.SURE


def _begins_matrix(header: list[str], first: list[str], second: list[str]) -> bool:
    # The corner may have a title, and a name may have several words.
    has_names = first[0] in header[:3] and second[0] in header[header.index(first[0]) + 1 :]
    return has_names and _is_entry(first[-1]) and _is_entry(second[-1])


def _is_entry(cell: str) -> bool:
    return number(cell) is not None or _NONE.fullmatch(cell) is not None


def read(source: Path, options: Options) -> InstanceData:
    """Return the instance data of a table of bandwidths.

    Raises `InputError` (`import-syntax`, `import-count`) with every error of the files.
    """
    from planner.formats.gossip_rates.gossip.links import Link, network
    from planner.formats.graphs.figures import is_in_bytes
    from planner.models.base.quantities import DURATION, LINK_RATE, RATE, unit_in

    file = Source(source)
    corner, names, rate = _table(file)
    own = unit_in(corner, RATE)
    written = options.text("unit", f"1 {own or 'Gbit/s'}")
    unit = options.quantity("unit", RATE, written)
    dimension = RATE if is_in_bytes(written) else LINK_RATE
    if bool(own) == ("unit" in options):  # Neither gives the unit, or both do.
        note(f"An entry of 1 is read as {written}. The option `unit` overrides any in the file.")
    pairs = {
        (a, b): min(forth, back) * unit
        for a, b in combinations(range(len(names)), 2)
        if (forth := rate[a][b]) is not None and (back := rate[b][a]) is not None
    }
    if not pairs:
        fix = "Fill in both halves of the table: the slower direction of a pair counts."
        file.stop("import-unsupported", "no pair has a bandwidth in both directions", fix)
    measured = ((a, b) for a, b in permutations(range(len(names)), 2) if rate[a][b] is not None)
    note_one_way(names, measured, "left out. Fill in both halves of the table to keep them")
    if options.choice("problem", FORMAT.problems, "gossip_rates") == "wan_training":
        return _sites(source, names, pairs, options)
    delay = None
    if "latency" in options:
        file = Source(source.parent / options.text("latency", ""))
        corner, others, delay = _table(file)
        if DURATION.meaning(unit_in(corner, DURATION) or "ms") != DURATION.meaning("ms"):
            file.stop("import-unsupported", f"{quote(corner)} is not in ms", "Convert it to ms.")
        if others != names:
            message = "the tables name different workers"
            file.stop("import-reference", message, "Give both the same header, in the same order.")
    links = []
    for (a, b), slower in pairs.items():
        latency = None if delay is None else max(delay[a][b] or 0.0, delay[b][a] or 0.0) / 1e3
        links.append(Link(a=a, b=b, bandwidth=slower, latency=latency, dimension=dimension))
    return network(source.stem, f"{source.name} (link matrix)", names, links, options)


def _sites(
    source: Path, names: list[str], pairs: dict[tuple[int, int], float], options: Options
) -> InstanceData:
    """Return an instance of `wan_training` with these links (B/s) and a model that stands in."""
    for name in (*OPTIONS, "latency"):
        if name in options:
            raise options.refuse(name, "it is for gossip_rates only", "Leave it out.")
    names = [re.sub(r"[\s,;]+", "_", name) for name in names]
    between = [
        {"a": names[a], "b": names[b], "bandwidth": f"{slower * 8 / 1e9:.12g} Gbit/s"}
        for (a, b), slower in pairs.items()
    ]
    linked = {pair[end] for pair in between for end in "ab"}
    for name in names:
        if name not in linked or names.count(name) > 1:
            message = f"`{name}` {'stands twice' if name in linked else 'has no link both ways'}"
            fix = "Name each site once, and fill in both halves of the table."
            Source(source).stop("import-unsupported", message, fix)
    head = {"problem": "wan_training", "schema_version": 1, "name": source.stem}
    model = {"layers": 24, "parameters": 10**9, "step_time": "100 ms"}
    body = {"objective": "utilisation", "model": model, "link": {"between": between}}
    return InstanceData(
        {**head, "source": f"{source.name} (link matrix)", **body},
        comments={
            "model": "A placeholder: enter your own model. The best ring does not depend on it."
        },
    )


def _table(file: Source) -> tuple[str, list[str], list[list[float | None]]]:
    """Return corner, names and entries, `None` for no link; the diagonal is not looked at."""
    refuse_known(file, find_matrices(file.text))
    rows = _rows(file)
    if len(rows) < 2:
        file.stop("import-syntax", "this is not a table", _FORM)
    names = [cell for cell in rows[0].cells if cell]
    has_corner = len(names) == len(rows) and [row.cells[0] for row in rows[1:]] == names[1:]
    corner = names.pop(0) if has_corner else ""
    if len(rows) - 1 != len(names):
        message = f"{len(rows) - 1} lines for {len(names)} workers"
        file.stop("import-count", message, _FORM, line=rows[0].line)
    found: list[list[float | None]] = []
    for place, (name, row) in enumerate(zip(names, rows[1:], strict=True), start=1):
        if len(row.cells) != len(names) + 1 or row.cells[0] != name:
            message = f"`{row.cells[0]}` and {len(row.cells) - 1} entries; expected `{name}`"
            file.add_error("import-count", message, _FORM, line=row.line)
            continue
        row.cells[place] = "-"
        found.append([_entry(file, cell, row.line) for cell in row.cells[1:]])
    file.stop_if_faulty()
    if lines := [row.line for row in rows[1:] if "" in row.cells]:
        note(f"Empty cells of `{file.name}` in {in_lines(lines)} are read as 0.")
    return corner, names, found


def _rows(file: Source) -> list[Row]:
    """Return the cells of each line, parted by separators if there are any, and else by blanks."""
    if re.search(r"^[^#\n]*[,;\t]", file.text, re.MULTILINE) is None:
        return [Row(line, words) for line, words in file.lines()]
    try:
        separator = find_separator(file.text)
        rows = trimmed(read_rows(file.text, separator))
        width = max((len(row.cells) for row in rows), default=0)
        rows = [Row(row.line, row.cells + [""] * (width - len(row.cells))) for row in rows]
        if separator != "," or '"' in file.text:  # else no cell can have a comma
            write_points(rows[1:], range(1, width), separator)
    except TableError as error:
        file.stop("import-syntax", error.message, error.fix, line=error.line)
    file.note_ambiguous_points(separator)
    return rows


def _entry(file: Source, cell: str, line: int) -> float | None:
    found = number(cell)
    if found is None and _NONE.fullmatch(cell) is None:
        fix = "Write a number above zero, or `-` for no link."
        file.add_error(
            "import-syntax", f"`{cell[:40]}` is not a bandwidth or latency", fix, line=line
        )
    return found
