"""The recorded traces of FSDP1 are what Trainer allocates; `tests/costs` prices them."""

import json
from pathlib import Path

import pytest
from fsdp1_traces import TRACES
from narrowed_models import SCALE, full_size_gib, narrowed_config

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("trace", TRACES, ids=lambda trace: trace.model)
def test_a_recorded_trace_repeats(run_worker, tmp_path, trace):
    pytest.importorskip("accelerate")
    narrowed = {"config": narrowed_config(trace.model), "sequence": trace.sequence // SCALE}
    path = tmp_path / "cases.json"
    path.write_text(json.dumps([trace._asdict() | narrowed]))
    run_worker("fsdp1_memory.py", path)

    (peak,) = json.loads(Path(f"{path}.measured").read_text())
    assert full_size_gib(peak) == pytest.approx(trace.gib, abs=0.01)
