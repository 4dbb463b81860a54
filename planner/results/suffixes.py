"""The warning for a result whose file is named like one of another format."""

import logging
from pathlib import Path

from planner.catalog import get

log = logging.getLogger(__name__)

_PLOTS = (".svg", ".png", ".pdf")
_EXPORTS = (
    *(".csv", ".tsv", ".xlsx", ".parquet", ".txt", ".md", ".xml", ".yaml", ".yml", ".toml"),
    *(".sh", ".sbatch", ".py", ".conf", ".env", ".lp", ".mps", ".npy", ".pt", ".graphml", ".gml"),
)


def warn_of_suffix(path: Path, problem: str) -> None:
    """Warn if the suffix of a saved result promises something other than JSON."""
    suffix = path.suffix.lower()
    if suffix == ".html":
        advice = "`planner report` writes a web page"
    elif suffix in _PLOTS:
        advice = "`planner plot` draws it"
    elif suffix in _EXPORTS:
        advice = "`planner export` writes other formats"
        # `main_exports` has the usual file name of each format. Every plan has a `table`.
        files = {**get(problem).main_exports, "table": "plan.csv"}
        if formats := [name for name, file in files.items() if Path(file).suffix == suffix]:
            advice += f", such as `{formats[0]}`"
    else:
        return
    log.warning("`%s` holds the result as JSON, despite its suffix; %s.", path, advice)
