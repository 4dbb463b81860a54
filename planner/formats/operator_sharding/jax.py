"""The plan as JAX partition specs, with functions that apply them."""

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
        loaded_in=("JAX 0.10.2",),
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
    from planner.models.operator_sharding.layouts import cutters, is_split

    def spell(layout: "Layout") -> script.Code:
        count = max((int(word[1]) + 1 for word, _ in layout if is_split(word)), default=0)
        axes = [tuple(names[at] for at in cutters(layout, f"S{axis}")) for axis in range(count)]
        entries = ", ".join(repr(each[0] if len(each) == 1 else each or None) for each in axes)
        return script.Code(f"PartitionSpec({entries})")

    sharding, names = script.sharding_of(result, instance), [x.name for x in instance.view.mesh]
    script.warn_of_state(sharding)
    return script.write_script(path, [_HEAD, *script.tables(sharding, spell), _FUNCTIONS])
