"""Writes a plan as a Python file of JAX partition specs, with functions that apply them."""

# The file has tables such as this one. A spec names the mesh dimensions that split each axis:
#
#     PARAMETERS = {
#         'w1': PartitionSpec(None, 'gpu'),
#         'w2': PartitionSpec(('node', 'gpu')),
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
    name="jax",
    summary="A Python file for JAX with a PartitionSpec per parameter and activation constraints.",
    problems=("operator_sharding",),
    suffixes=(".py",),
    write="planner.formats.operator_sharding.jax:write",
    target=Target(
        program="JAX",
        loaded_in=("JAX 0.12.2",),
        test="test_sharded_operators.py::test_jax_on_eight_devices",
        note="Loss and gradients on eight devices match a single device.",
    ),
)

_HEAD = '''"""Shardings for JAX, written by topoplan.

    mesh = device_mesh()
    weight = distribute(parameter_name, whole_weight, mesh)
    y = run(operator_name, mesh, jax.numpy.matmul, x, weight)  # inside jax.jit

A partial sum has no PartitionSpec: it is reduced where it arises. Keep that constraint: without
it JAX 0.10.2 gives wrong products for some layouts on three mesh dimensions.
"""

import jax
import numpy as np
from jax.sharding import Mesh, NamedSharding, PartitionSpec
'''

_FUNCTIONS = '''
def device_mesh(devices=None):
    """Return the mesh; its last dimension has consecutive devices."""
    devices = np.array(jax.devices() if devices is None else devices)
    return Mesh(devices.reshape(tuple(MESH.values())), tuple(MESH))


def distribute(name, array, mesh):
    return jax.device_put(array, NamedSharding(mesh, (INPUTS | PARAMETERS)[name]))


def constrain(x, mesh, spec):
    return x if spec is None else jax.lax.with_sharding_constraint(x, NamedSharding(mesh, spec))


def run(name, mesh, function, *operands):
    """Run an operator on global arrays, with its operands and output sharded as planned."""
    moved = [constrain(x, mesh, spec) for x, spec in zip(operands, OPERANDS[name], strict=True)]
    return constrain(constrain(function(*moved), mesh, OUTPUTS[name]), mesh, PINS.get(name))
'''


def write(
    result: "Result", instance: "OperatorSharding", path: Path, options: Options
) -> list[Path]:
    """Write the specs, with the mesh dimensions of an axis major first."""
    sharding = script.sharding_of(result, instance)
    mesh_names = [dimension.name for dimension in instance.view.mesh]
    script.warn_of_state(sharding)
    tables = script.tables(sharding, lambda placement: _partition_spec(placement, mesh_names))
    return script.write_script(path, [_HEAD, *tables, _FUNCTIONS])


def _partition_spec(placement: "Layout", mesh_names: list[str]) -> script.Code:
    """Return the spec of a placement, with an entry for each axis up to the last that is split."""
    from planner.models.operator_sharding.layouts import dimensions_with, is_split, split_axis

    split_axes = [split_axis(symbol) for symbol, _ in placement if is_split(symbol)]
    entries = []
    for axis in range(max(split_axes, default=-1) + 1):
        names = [mesh_names[dimension] for dimension in dimensions_with(placement, f"S{axis}")]
        if not names:
            entries.append("None")
        elif len(names) == 1:
            entries.append(repr(names[0]))
        else:
            entries.append(repr(tuple(names)))
    return script.Code(f"PartitionSpec({', '.join(entries)})")
