"""Run benchmark subjects and print their values, bounds and times."""

import argparse
import importlib
import os
import platform
import re
import sys
import time
import traceback
from pathlib import Path
from types import ModuleType

from benchmarks.support.driver import report
from benchmarks.support.outside_data import missing_data
from benchmarks.support.pages import SUBJECTS, describe, record
from benchmarks.support.timing import REPEATS
from planner.results.version import VERSION
from planner.solvers.resources import cores

QUOTED = (
    "carried_out",
    "expert_replay",
    "external_tools",
    "frontier",
    "mixed_clusters",
    "packet_simulation",
    "quantum_simulation",
    "quantum_ties",
    "real_size",
    "training_accuracy",
)
"""The subjects that the README or the summary of the benchmarks quotes."""
FITTED = ("training_accuracy", "fine_tuning_accuracy")
"""The subjects whose constants `--refit` writes."""


def main() -> None:
    """Run the named subjects (all of them without a name); one that fails stops no other."""
    names = sorted(SUBJECTS)
    parser = argparse.ArgumentParser(prog="python -m benchmarks", description=__doc__)
    parser.add_argument("subjects", nargs="*", metavar="SUBJECT", help=", ".join(names))
    parser.add_argument("--quick", action="store_true", help="fewer sizes, shorter limits")
    parser.add_argument(
        "--repeats", type=int, default=REPEATS, metavar="N", help="timed runs; 0 for one cold run"
    )
    parser.add_argument("--record", action="store_true", help="write pages in benchmarks/results")
    parser.add_argument("--refit", action="store_true", help="fit a subject's constants again")
    parser.add_argument("--refit-constant", metavar="NAME", help="first fit one training constant")
    options = parser.parse_args()
    if unknown := sorted(set(options.subjects) - set(names)):
        parser.error(f"no subject {', '.join(unknown)}; there are {', '.join(names)}")
    subjects = options.subjects or names
    if options.record and options.quick and (shown := [x for x in subjects if x in QUOTED]):
        parser.error(f"the README quotes {' and '.join(shown)}: record without --quick")
    if options.refit and not set(subjects) <= set(FITTED):
        parser.error(f"--refit is for {' and '.join(FITTED)} alone")
    if options.refit_constant:
        from benchmarks.support.training_fit import refit_constant

        refit_constant(options.refit_constant)
    failed = []
    for name in subjects:
        print(f"## {name}\n", flush=True)
        if missing := missing_data(name, is_recorded=options.record):
            print(f"{name} lacks data:", *missing, sep="\n  ", file=sys.stderr)
            print("See benchmarks/data_sets.md for `PLANNER_DATA` and sources.", file=sys.stderr)
            failed.append(name)
            continue

        try:
            if options.refit:
                load(name).refit()
            text = run(name, options.quick, options.repeats)
        except Exception:
            traceback.print_exc()
            failed.append(name)
            continue
        print(text, end="\n\n", flush=True)
        if options.record:
            record(name, text)
    if failed:
        sys.exit(f"failed: {', '.join(failed)}")


def load(name: str) -> ModuleType:
    """Import a subject."""
    return importlib.import_module(f"benchmarks.subjects.{SUBJECTS[name].parent.name}.{name}")


def run(name: str, quick: bool, repeats: int) -> str:
    """Return a subject's findings and tables, then its method, command, machine and release."""
    module = load(name)
    begun = time.monotonic()
    if hasattr(module, "report"):
        text = module.report(quick=quick, repeats=repeats)
    else:
        text = report(module.cases(quick=quick), repeats, getattr(module, "QUANTITY", "value"))
    settings = [
        f"{x}={os.environ[x]} "
        for x in ("OPENBLAS_NUM_THREADS", "LIMIT", "WORKERS", "PROBLEMS")
        if x in os.environ
    ]
    paths = "PROJECTS", "TASK_SETS", "DAGS", "FIGURES", "CHECKOUT"
    settings += [f"{x}=PATH " for x in paths if x in os.environ]
    flags = " --quick" if quick else ""
    if repeats != REPEATS:
        flags += f" --repeats {repeats}"
    command = f"`{''.join(settings)}python -m benchmarks {name}{flags}`"
    seconds = time.monotonic() - begun
    footer = f"Run as {command}: {seconds:.0f} s on {_machine()}, with topoplan {VERSION}."
    if "PROBLEMS" in os.environ:
        footer += " Rows of other problems, if any, are from earlier runs."
    return "\n\n".join(filter(None, [text.strip(), *describe(name), footer]))


def _machine() -> str:
    info = Path("/proc/cpuinfo")
    model = re.search(r"model name\s*: (.*)", info.read_text("utf-8")) if info.exists() else None
    return f"{cores()} cores ({model[1] if model else platform.machine()})"


if __name__ == "__main__":
    main()
