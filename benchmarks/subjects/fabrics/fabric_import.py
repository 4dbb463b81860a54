"""Importing `ibnetdiscover` output: made-up three-tier fat trees of 64-port switches.

Each time is that of a whole command, with start-up. `import` includes writing the YAML file, and
`check` loads and validates it. The dumps have no forwarding tables.
"""

import functools
import subprocess
import sys
import tempfile
from pathlib import Path

from benchmarks.support.fabrics import three_tiers
from benchmarks.support.formatting import table
from benchmarks.support.timing import Figure, measure


def report(*, quick: bool, repeats: int) -> str:
    rows = []
    for ports in [1638] if quick else [1638, 16384]:
        with tempfile.TemporaryDirectory() as name:
            dump = Path(name) / "fabric.txt"
            dump.write_text(three_tiers(ports).blocks())
            output = dump.with_suffix(".yaml")
            for result, options in (("cluster", []), ("instance", ["--option", "workload=ring"])):
                commands = (["import", dump, "-o", output, "--force", *options], ["check", output])
                timings = [measure(functools.partial(_run, each), repeats) for each in commands]
                times = [
                    f"{time:.2f}" for each in timings for time in (each.median, each.processor)
                ]
                rows.append((f"{ports:,}", f"{dump.stat().st_size / 1e6:.1f}", result, *times))
    columns = ("import wall s", "import CPU s", "check wall s", "check CPU s")
    return table(("ports", "dump MB", "result", *columns), rows)


def _run(arguments: list[str | Path]) -> Figure:
    subprocess.run([sys.executable, "-m", "planner", *arguments], capture_output=True, check=True)
    return Figure(None)
