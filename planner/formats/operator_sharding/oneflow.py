"""A plan as placement and SBP signatures of OneFlow's global tensors."""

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

    def spell(layout: "Layout") -> list[script.Code]:
        pairs = zip(layout, instance.view.sizes, strict=True)
        words = [word for (word, _), size in pairs if size > 1] or ["B"]
        plain = {"B": "sbp.broadcast", "P": "sbp.partial_sum"}
        return [script.Code(plain.get(word, f"sbp.split({word[1:]})")) for word in words]

    sharding = script.sharding_of(result, instance)
    if why := script.obstacle("oneflow", instance, sharding):
        raise script.refusal("OneFlow", why, "oneflow")
    script.warn_of_state(sharding)
    return script.write_script(path, [_HEAD, *script.tables(sharding, spell), _FUNCTIONS])
