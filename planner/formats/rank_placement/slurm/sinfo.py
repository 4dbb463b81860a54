"""The idle nodes in the output of `sinfo`, also with `-N`, `-l` or `-h`.

    PARTITION AVAIL  TIMELIMIT  NODES  STATE NODELIST
    train*       up   infinite      6   idle gpu[1-6]
    train*       up   infinite      2  alloc gpu[7-8]

The star marks the default partition. With `-N` each node has its own row, `-l` adds a date and more
columns, and `-h` leaves out the headings.
"""

import re
from collections.abc import Iterator
from pathlib import Path

from planner.formats.accounting import note_unused_keys
from planner.formats.options import Options
from planner.formats.rank_placement.slurm.switches import COMMAND, COPY_AGAIN, host_names
from planner.formats.source import Source
from planner.loading.words import quote

_NEEDED = {"PARTITION", "STATE", "NODELIST"}
_DEFAULT_COLUMNS = ["PARTITION", "AVAIL", "TIMELIMIT", "NODES", "STATE", "NODELIST"]
_NODE_COLUMNS = ["NODELIST", "NODES", "PARTITION", "STATE"]  # Those of `sinfo -N`.
_DATE = re.compile(r"\w{3} \w{3} \d+ \d+:\d+:\d+ \d{4}")  # As `Mon Mar 01 12:00:00 2027`.


def free_nodes(options: Options) -> tuple[str, set[str]]:
    """Return a partition and its idle nodes, from the file that the option `sinfo` names.

    The option `partition` chooses another than the default. A state with a suffix, such as `idle*`
    (not responding) or `idle~` (powered down), does not count as idle. Raises `InputError`.
    """
    source = Source(Path(options.text("sinfo", "")))
    idle_in, default = _idle_by_partition(source)
    if not idle_in:
        source.stop("import-syntax", "the file lists no partition", "Give the output of `sinfo`.")
    if not default and len(idle_in) == 1:
        (default,) = idle_in

    chosen = options.text("partition", default).removesuffix("*")
    if idle_in.get(chosen):
        return chosen, idle_in[chosen]

    if chosen in idle_in:
        message = f"{quote(chosen)} has no idle node, or is not up"
    elif chosen:
        message = f"there is no partition {quote(chosen)}"
    else:
        message = "there is no default"
    counts = ", ".join(f"{quote(name)} ({len(nodes):,} idle)" for name, nodes in idle_in.items())
    raise options.refuse("partition", message, f"Choose one of {counts}.")


def _idle_by_partition(source: Source) -> tuple[dict[str, set[str]], str]:
    """Return the usable nodes of each partition, and the default partition's name, or ""."""
    idle_in: dict[str, set[str]] = {}
    default = ""
    node_is_idle: dict[str, bool] = {}
    for line, row in _rows(source):
        nodes = host_names(source, line, row["NODELIST"])  # Expands `gpu[1-6]`.
        if "NODES" in row and row["NODES"] != str(len(nodes)):
            message = f"the row counts {quote(row['NODES'])} nodes, but lists {len(nodes)}"
            source.stop("import-count", message, COPY_AGAIN, line=line)

        # A node in several partitions has several rows, which must agree.
        is_idle = row["STATE"].lower() == "idle"
        for node in nodes:
            if node_is_idle.setdefault(node, is_idle) != is_idle:
                message = f"{quote(node)} is idle in one row and not in another"
                source.stop("import-syntax", message, "Give the output of one `sinfo`.", line=line)

        partition = row["PARTITION"].removesuffix("*")
        if row["PARTITION"].endswith("*"):
            default = partition
        idle_nodes = idle_in.setdefault(partition, set())
        if is_idle and row.get("AVAIL", "up").lower() == "up":
            idle_nodes.update(nodes)
    return idle_in, default


def _rows(source: Source) -> Iterator[tuple[int, dict[str, str]]]:
    """Yield the line number of each row, and its cells by heading."""
    columns: list[str] = []
    for line, text in enumerate(source.text.split("\n"), start=1):
        words = text.split()
        # Only a leading `#` starts a comment, since a state may also end in one.
        if not words or words[0].startswith(("#", "CLUSTER:")):
            continue
        # Skip a copied command line, such as `$ sinfo -l`, and the date. Only the start of a line
        # is searched for the command, as lines can be long.
        if COMMAND.match(text[:300]) or _DATE.fullmatch(" ".join(words)):
            continue

        headings = text.upper().split()
        if "NODELIST" in headings:
            columns = headings
            if missing := sorted(_NEEDED - set(columns)):
                fix = "Run `sinfo` without `-s`, `-o` and `SINFO_FORMAT`."
                source.stop("import-syntax", f"there is no column {missing[0]}", fix, line=line)
            unused = sorted(set(columns) - _NEEDED - {"AVAIL", "NODES"})
            note_unused_keys(unused, "Columns of `sinfo`", is_warning=False)
            continue

        # Without headings, the first row tells whether `-N` was given.
        if not columns:
            columns = _NODE_COLUMNS if len(words) == len(_NODE_COLUMNS) else _DEFAULT_COLUMNS
        if words[-2:] == ["0", "n/a"]:  # A partition without nodes.
            continue

        # A reservation may be blank, and a reason may have several words.
        if "RESERVATION" in columns and len(words) == len(columns) - 1:
            words.insert(columns.index("RESERVATION"), "")
        if len(words) < len(columns) or (len(words) > len(columns) and columns[-1] != "REASON"):
            message = f"expected the columns {' '.join(columns)}"
            source.stop("import-syntax", message, COPY_AGAIN, line=line)
        yield line, dict(zip(columns, words, strict=False))
