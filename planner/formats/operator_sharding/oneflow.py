"""Writes a plan as a Python file of SBP signatures for OneFlow's global tensors."""

# SBP stands for split, broadcast and partial sum. The file has tables such as this one, with one
# entry per mesh dimension:
#
#     PARAMETERS = {
#         'w1': [sbp.broadcast, sbp.split(1)],
#     }

from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format, Target
from planner.formats.operator_sharding import script
from planner.formats.options import Options

if TYPE_CHECKING:
    from planner.models.operator_sharding.instance import OperatorSharding
    from planner.models.operator_sharding.layouts import Layout
    from planner.results.result import Result

FORMAT = Format(
    name="oneflow",
    summary="A Python file with OneFlow's placement and SBP of every tensor; two mesh dimensions.",
    problems=("operator_sharding",),
    suffixes=(".py",),
    write="planner.formats.operator_sharding.oneflow:write",
    target=Target(program="OneFlow"),
)

_HEAD = '''"""SBP signatures for OneFlow, written by topoplan.

    weight = weight.to_global(placement=placement(), sbp=PARAMETERS[parameter_name])
    x = x.to_global(sbp=OPERANDS[operator_name][0])
"""

import numpy as np
import oneflow as flow
from oneflow import sbp
'''

_FUNCTIONS = """
def placement(device="cuda"):
    shape = [size for size in MESH.values() if size > 1] or [1]
    return flow.placement(device, ranks=np.arange(np.prod(shape)).reshape(shape).tolist())
"""


def write(
    result: "Result", instance: "OperatorSharding", path: Path, options: Options
) -> list[Path]:
    """Write the signatures without mesh dimensions of size 1."""
    sharding = script.sharding_of(result, instance)
    obstacle = script.obstacle("oneflow", instance, sharding)
    if obstacle:
        raise script.refusal("OneFlow", obstacle, "oneflow")

    script.warn_of_state(sharding)
    tables = script.tables(sharding, lambda placement: _sbp(placement, instance.view.sizes))
    return script.write_script(path, [_HEAD, *tables, _FUNCTIONS])


def _sbp(placement: "Layout", mesh_sizes: tuple[int, ...]) -> list[script.Code]:
    pairs = zip(placement, mesh_sizes, strict=True)
    symbols = [symbol for (symbol, _), size in pairs if size > 1]
    if not symbols:
        symbols = ["B"]  # A single device still needs one entry.

    unsplit = {"B": "sbp.broadcast", "P": "sbp.partial_sum"}
    return [
        script.Code(unsplit.get(symbol, f"sbp.split({symbol.removeprefix('S')})"))
        for symbol in symbols
    ]
