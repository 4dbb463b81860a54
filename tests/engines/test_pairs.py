"""Every pair of backends, in both orders: several of them bring a HiGHS of their own."""

import subprocess
import sys
from pathlib import Path

import pytest
from repeats import repeated

SCRIPT = Path(__file__).parent / "support" / "engine_pair.py"
BACKENDS = ("highs", "pulp_highs", "pulp_own", "cbc", "scip", "cpsat", "clarabel", "scs")
CLASHING = ("highs", "cpsat")
"""highspy and OR-Tools each load a HiGHS library."""


@pytest.mark.exhaustive
@repeated("backends", [CLASHING, BACKENDS], quick=1)
def test_every_pair_in_both_orders(backends) -> None:
    """No crash and no wrong value, whichever library is loaded first.

    MathOpt's HiGHS is not among them: after PuLP's it crashes, and it is never used.
    """
    command = [sys.executable, str(SCRIPT), *backends]
    done = subprocess.run(command, capture_output=True, text=True, check=True)
    assert done.stdout == "", done.stderr
