"""The free nodes in the output of `sinfo`, also with `-N`, `-l` or `-h`."""

import re
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

from planner.formats.accounting import note_unused_keys
from planner.formats.options import Options
from planner.formats.rank_placement.slurm.switches import COMMAND, COPY_AGAIN, host_names
from planner.formats.source import Source
from planner.loading.words import quote

_NEEDED = {"PARTITION", "STATE", "NODELIST"}
_DEFAULT_COLUMNS = ["PARTITION", "AVAIL", "TIMELIMIT", "NODES", "STATE", "NODELIST"]
_NODE_COLUMNS = ["NODELIST", "NODES", "PARTITION", "STATE"]
_DATE = re.compile(r"\w{3} \w{3} \d+ \d+:\d+:\d+ \d{4}")


def free_nodes(options: Options) -> tuple[str, set[str]]:
    """Return the chosen partition of the option `sinfo`, and its nodes in the state `idle`.

    A suffix such as `*` (not responding) or `~` (powered down) makes a node not free. Raises
    `InputError`.
    """
    source = Source(Path(options.text("sinfo", "")))
    free: dict[str, set[str]] = defaultdict(set)
    is_idle: dict[str, bool] = {}
    default = None
    for line, row in _rows(source):
        nodes = host_names(source, line, row["NODELIST"])
        if row.get("NODES", str(len(nodes))) != str(len(nodes)):
            message = f"the row counts {quote(row['NODES'])} nodes, but lists {len(nodes)}"
            source.stop("import-count", message, COPY_AGAIN, line=line)
        idle = row["STATE"].lower() == "idle"
        if both := [node for node in nodes if is_idle.setdefault(node, idle) != idle]:
            message = f"{quote(both[0])} is idle in one row and not in another"
            source.stop("import-syntax", message, "Give the output of one `sinfo`.", line=line)
        partition = row["PARTITION"].removesuffix("*")
        if row["PARTITION"].endswith("*"):
            default = partition
        free[partition].update(nodes if idle and row.get("AVAIL", "up").lower() == "up" else ())
    if not free:
        source.stop("import-syntax", "the file lists no partition", "Give the output of `sinfo`.")
    only = next(iter(free)) if len(free) == 1 else ""
    chosen = options.text("partition", default or only).removesuffix("*")
    if not free.get(chosen):
        message = f"{quote(chosen)} has no idle node, or is not up"
        if chosen not in free:
            message = f"there is no partition {quote(chosen)}" if chosen else "there is no default"
        counts = ", ".join(f"{quote(name)} ({len(nodes):,} idle)" for name, nodes in free.items())
        raise options.refuse("partition", message, f"Choose one of {counts}.")
    return chosen, free[chosen]


def _rows(source: Source) -> Iterator[tuple[int, dict[str, str]]]:
    """Yield the line and the cells of each row. `#` is a state suffix here, not a comment."""
    columns: list[str] = []
    for line, text in enumerate(source.text.split("\n"), start=1):
        words = text.split()
        if not words or words[0].startswith(("#", "CLUSTER:")):
            continue
        if COMMAND.match(text[:300]) or _DATE.fullmatch(" ".join(words)):
            continue
        if "NODELIST" in (headings := text.upper().split()):
            columns = headings
            if missing := sorted(_NEEDED - set(columns)):
                fix = "Run `sinfo` without `-s`, `-o` and `SINFO_FORMAT`."
                source.stop("import-syntax", f"there is no column {missing[0]}", fix, line=line)
            unused = sorted(set(columns) - _NEEDED - {"AVAIL", "NODES"})
            note_unused_keys(unused, "Columns of `sinfo`", is_warning=False)
            continue
        columns = columns or (_NODE_COLUMNS if len(words) == 4 else _DEFAULT_COLUMNS)
        if words[-2:] == ["0", "n/a"]:  # A partition without nodes.
            continue
        if "RESERVATION" in columns and len(words) == len(columns) - 1:
            words.insert(columns.index("RESERVATION"), "")
        if len(words) < len(columns) or (len(words) > len(columns) and columns[-1] != "REASON"):
            message = f"expected the columns {' '.join(columns)}"
            source.stop("import-syntax", message, COPY_AGAIN, line=line)
        yield line, dict(zip(columns, words, strict=False))
