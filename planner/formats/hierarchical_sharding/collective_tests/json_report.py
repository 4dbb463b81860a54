"""Reads the JSON report that newer versions of nccl-tests write with `-J run.json`.

    {"args": ["./all_reduce_perf"], "results": [
        {"size": 4000000, "count": 1000000, "type": "float", "redop": "sum",
         "out_of_place": {"alg_bw": 40.0, "bus_bw": 60.0, "nwrong": 0}}]}

Rates are in GB/s. Errors in a report are attributed to its line 1.
"""

import json
from typing import Any

from planner.formats.hierarchical_sharding.collective_tests.rows import (
    PLACES,
    WIDTHS,
    Place,
    Row,
    Timing,
)
from planner.formats.hierarchical_sharding.collective_tests.table import Test


def read_report(text: str) -> list[Test] | None:
    """Return the one test of a report, none if it has no rows, or `None` for any other text.

    Its list of devices has one per process only, so that the ranks have to follow from the rows.
    """
    if not text.lstrip().startswith("{"):
        return None
    try:
        report = json.loads(text)
        program = str(report["args"][0]).replace("\\", "/").split("/")[-1]
        rows = [row for result in report["results"] if (row := _row(result)) is not None]
    except (ArithmeticError, LookupError, ValueError, TypeError, AttributeError, RecursionError):
        return None
    if not rows:
        return []

    program = program.removesuffix(".exe").removesuffix("_mpi")
    return [Test(line=1, program=program if program.endswith("_perf") else None, rows=rows)]


def _row(result: dict[str, Any]) -> Row | None:
    timings: dict[Place, Timing] = {}
    for place in PLACES:
        values = result.get(place)
        if values is None:
            continue
        algbw = float(values["alg_bw"]) * 1e9
        busbw = float(values["bus_bw"]) * 1e9
        if algbw > 0:
            # The time is derived from the rate, as the reported time may be only the CPU's.
            wrong = float(values.get("nwrong") or 0)
            timings[place] = Timing(result["size"] / algbw, algbw=algbw, busbw=busbw, wrong=wrong)
    if not timings:
        return None

    reduces = result.get("redop") not in (None, "", "none")
    root = int(result.get("root", -1))
    return Row(
        line=1,
        size=int(result["size"]),
        count=int(result["count"]),
        width=WIDTHS[result["type"]],
        timings=timings,
        reduces=reduces,
        root=root,
    )
