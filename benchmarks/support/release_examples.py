"""Solves every example of the core problems in two checkouts, and lists the regressions.

Usage: python -m benchmarks.support.release_examples OTHER [PATTERN].
Both run `planner solve` with its defaults on this checkout's files, in this environment. PATTERN is
a regular expression for the names of the examples.
"""

import re
import sys
from collections.abc import Iterator
from pathlib import Path

from benchmarks.subjects.general.formulations import CORE
from benchmarks.support.command import Finished, run_command
from benchmarks.support.driver import ROOT, compare, relative
from benchmarks.support.formatting import number
from benchmarks.support.timing import Figure

GAP_MARGIN = 0.01


def regressions(old: Finished, new: Finished) -> Iterator[str]:
    """Yield a lost plan or proof, a worse value, a wider gap and a doubled CPU time."""
    before, after = Figure.of(old.result), Figure.of(new.result)
    if before.objective is not None and after.objective is None:
        yield "lost plan"
        return
    if compare(after, before) == "worse":
        yield f"value {relative(after, before)}"

    was_proved = old.result.status in ("optimal", "infeasible")
    has_lost_status = was_proved and new.result.status != old.result.status
    has_lost_check = old.result.bound_verified and not new.result.bound_verified
    if has_lost_status or has_lost_check:
        yield f"lost proof (now {new.result.status}; {after.proof})"
    elif min(after.gaps) > min(before.gaps) + GAP_MARGIN:
        yield f"wider gap ({before.proof}; now {after.proof})"

    if new.cpu_seconds >= 2 * old.cpu_seconds:
        yield "doubled time"


def main(other: str, pattern: str = "") -> int:
    """Print a line for each example, and return 1 if any has a regression."""
    checkouts = Path(other).resolve(), ROOT
    # Without this check, Python would fall back to the installed package.
    if not (checkouts[0] / "planner/__init__.py").is_file():
        sys.exit(f"{other} is no checkout of topoplan")

    files = [file for name in CORE for file in ROOT.glob(f"instances/{name}/*.yaml")]
    examples = {f"{file.parent.name}/{file.stem}": file for file in files}
    names = sorted(name for name in examples if re.search(pattern, name))
    if not names:
        sys.exit(f"no example matches {pattern}")

    count = 0
    for name in names:
        arguments = ["solve", str(examples[name])]
        runs = []
        try:
            for checkout in checkouts:
                runs.append(run_command(arguments, checkout=checkout))
        except RuntimeError as error:
            print(f"{name}: failed in {checkout}: {error}", flush=True)
            count += 1
            continue

        old, new = runs
        found = list(regressions(old, new))
        count += bool(found)
        times = f"{number(old.cpu_seconds)} to {number(new.cpu_seconds)} CPU s"
        print(f"{name}: {'; '.join([times, *found])}", flush=True)

    print(f"{count} of {len(names)} examples need an explanation or a fix.")
    return min(count, 1)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
