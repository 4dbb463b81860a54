"""Records what a checkout answers, and compares two records, to show that a change is only a move.

    python benchmarks/support/same_answers.py record CHECKOUT FILE [--only TEXT] [--seeds N]
    python benchmarks/support/same_answers.py compare FILE OTHER

A record has one JSON line for each shipped example and each seeded question of the conformance
tests: the result without its times, the printed answer, `explain`, and the main export. Solvers get
one thread, and stages that a clock ends are switched off. A case still varies if it reaches the
default time limit, and gossip's `accelerated_rate` varies in its last digits.
"""

import argparse
import importlib
import json
import logging
import os
import random
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

SEEDS = 10
"""Seeded questions of each core problem."""
CLOCK_SETTINGS = {
    ("entanglement_scheduling", "patience.py"): {"PATIENCE": 0},
    ("entanglement_scheduling", "exact.py"): {"BRIEF_SECONDS": 0},
    ("flow_splitting", "equal_search.py"): {"SUBFLOW_STAGES": ()},
}
"""The constants that switch off stages that a clock ends, by problem and file name."""
VARYING = ("timing", "trace", "build", "planner")
"""Keys of the provenance that differ between two runs, or two releases."""


def cases(checkout: Path, seeds: int) -> Iterator[tuple[str, Any]]:
    """Yield the name and the instance of each case."""
    import seeded_questions as questions

    for file in sorted(checkout.glob("instances/*/*.yaml")):
        if file.parent.name != "studies":
            yield f"{file.parent.name}/{file.name}", file

    generators = {
        "flow_splitting": [questions.fabric, questions.wan],
        "heterogeneous_training": [questions.training],
        "hierarchical_sharding": [questions.sharding],
        "expert_placement": [questions.experts],
        "gossip_rates": [partial(questions.gossip, algorithms=("a2cid2", "dadao", "dsgd"))],
        "entanglement_scheduling": [
            partial(questions.quantum, mode=mode) for mode in ("timetable", "reservations")
        ],
    }
    for problem, kinds in generators.items():
        for seed in range(seeds):
            yield f"{problem}/seed {seed}", kinds[seed % len(kinds)](random.Random(seed))


def switch_off_clocks(checkout: Path) -> None:
    """Limit the searches by work. Files are found by name, since they may have moved."""
    from planner.solvers import isolation

    isolation.run_isolated = isolation.run_within
    for (problem, name), settings in CLOCK_SETTINGS.items():
        files = (checkout / "solvers" / problem).rglob(name)
        (file,) = (each for each in files if f"{min(settings)} =" in each.read_text("utf-8"))
        parts = file.relative_to(checkout).with_suffix("").parts
        vars(importlib.import_module(".".join(["planner", *parts]))).update(settings)


def answer(source: Any) -> dict[str, Any]:
    """Return everything that a user gets for an instance, without times and digests of times."""
    import planner as pl
    from planner.results.performance import with_performance

    try:
        result = with_performance(pl.solve(source, workers=1))
    except pl.PlannerError as error:
        return {"error": str(error)}

    data = result.data()
    del data["sha256"]
    for key in VARYING:
        data["provenance"].pop(key, None)

    return {
        "result": data,
        "answer": re.sub(r"(?s)(\nmethod .*?,)\s+\d+\.\d\d\s+s\b", r"\1", str(result)),
        "explain": str(pl.explain(result)),
        "export": exported(result),
    }


def exported(result: Any) -> dict[str, str] | None:
    """Return the text of each file of the main export."""
    import planner as pl
    from planner.formats.applicable import main_export

    export = main_export(result)
    if export is None:
        return None

    options = {"example": True} if export.is_example else {}
    with tempfile.TemporaryDirectory() as folder:
        pl.export(result, export.format, Path(folder) / export.file, options=options)
        files = sorted(each for each in Path(folder).rglob("*") if each.is_file())
        texts = {str(x.relative_to(folder)): x.read_text(errors="replace") for x in files}

    for varying in (result.sha256, result.sha256[:12], folder, result.provenance.build or folder):
        texts = {name: text.replace(varying, "") for name, text in texts.items()}
    return texts


def record(checkout: Path, file: Path, only: str, seeds: int) -> None:
    """Write the record of the checkout that this process imports."""
    logging.disable(logging.WARNING)  # The notes of exports would fill the terminal.
    switch_off_clocks(checkout)
    with file.open("w", encoding="utf-8") as lines:
        for name, source in cases(checkout, seeds):
            if re.search(only, name):
                start = time.process_time()
                line = {"case": name, **answer(source), "seconds": time.process_time() - start}
                print(json.dumps(line), file=lines, flush=True)


def differences(one: Any, other: Any, path: str) -> Iterator[str]:
    """Yield the paths at which two JSON values differ."""
    if isinstance(one, dict) and isinstance(other, dict):
        for key in one | other:
            yield from differences(one.get(key), other.get(key), f"{path}.{key}".lstrip("."))
    elif one != other:
        yield path


def compare(file: Path, other: Path) -> int:
    """Print the cases of both records that differ, and return their number."""
    records = []
    for each in (file, other):
        lines = map(json.loads, each.read_text(encoding="utf-8").splitlines())
        records.append({line["case"]: line | {"seconds": None} for line in lines})

    shared = [name for name in records[0] if name in records[1]]
    if not shared:
        sys.exit("The records have no case in common.")

    count = 0
    for name in shared:
        versions = [each[name] for each in records]
        if paths := list(differences(*versions, "")):
            count += 1
            is_stopped = any(
                each.get("result", {}).get("stopped_by") == "time" for each in versions
            )
            cause = " (stopped by the time limit)" if is_stopped else ""
            print(f"{name}{cause}: {', '.join(paths[:6])}")

    unmatched = len(records[0]) + len(records[1]) - 2 * len(shared)
    print(f"{count} of {len(shared)} cases differ; {unmatched} are in one record only.")
    return count


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("action", choices=["record", "compare"])
    parser.add_argument("paths", type=lambda name: Path(name).resolve(), nargs=2)
    parser.add_argument("--only", default="", help="a regular expression for the names of cases")
    parser.add_argument("--seeds", type=int, default=SEEDS)
    arguments = parser.parse_args()
    if arguments.action == "compare":
        return min(compare(*arguments.paths), 1)

    checkout, file = arguments.paths
    folders = (checkout, checkout / "tests/conformance", checkout / "tests/support")
    settings = {
        "PYTHONPATH": os.pathsep.join(map(str, folders)),
        "PYTHONHASHSEED": "0",
        "OMP_NUM_THREADS": "1",
        "OPENBLAS_NUM_THREADS": "1",
    }
    if not settings.items() <= os.environ.items():
        # These take effect only when Python starts.
        command = [sys.executable, "-P", __file__, *sys.argv[1:]]
        return subprocess.run(command, env=os.environ | settings, check=False).returncode

    record(checkout, file, arguments.only, arguments.seeds)
    return 0


if __name__ == "__main__":
    sys.exit(main())
