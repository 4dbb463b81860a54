"""Writes a plan as a Python file of PyTorch DTensor placements, with functions that apply them."""

# The file has tables such as these, with one placement per mesh dimension:
#
#     PARAMETERS = {
#         'w1': [Replicate(), Shard(1)],
#     }
#     OPERANDS = {
#         'up': [[Shard(0), Replicate()], [Replicate(), Shard(1)]],
#     }
#
# In the plan, a `Layout` has one pair (symbol, order) per mesh dimension. A tensor's symbols are
# `B` (replicated), `S<axis>` (sharded) and `P` (partial sum). An operator's layout, its signature,
# instead names a split axis by its letter in the operator's einsum equation. If several mesh
# dimensions split one axis, the order says which is first. DTensor takes them from left to right.

from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format, Target
from planner.formats.operator_sharding import script
from planner.formats.options import Options

if TYPE_CHECKING:
    from planner.models.operator_sharding.graph import Node
    from planner.models.operator_sharding.instance import OperatorSharding
    from planner.models.operator_sharding.layouts import Layout
    from planner.models.operator_sharding.step import Sharding
    from planner.results.result import Result

FORMAT = Format(
    name="dtensor",
    summary="A Python file with the DTensor placements of parameters, activations and gradients.",
    problems=("operator_sharding",),
    suffixes=(".py",),
    write="planner.formats.operator_sharding.dtensor:write",
    target=Target(
        program="PyTorch DTensor",
        loaded_in=("PyTorch 2.16.0",),
        test="test_sharded_operators.py::test_dtensor_on_four_ranks",
        note="Loss and gradients on four ranks match a single device.",
    ),
)

_HEAD = '''"""DTensor placements, written by topoplan.

    mesh = device_mesh()
    weight = distribute(parameter_name, whole_weight, mesh)
    y = run(operator_name, torch.matmul, x, weight)
"""

from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.tensor import DTensor, Partial, Replicate, Shard, distribute_tensor
'''

# This code is copied into the exported file, below the tables that it reads: MESH (the size of each
# dimension), AXES (the axis letters of each tensor), the placements of INPUTS, PARAMETERS,
# OPERANDS, OUTPUTS and GRADIENTS, and PINS (the placements that the user has fixed).
_FUNCTIONS = '''
def device_mesh(device="cuda"):
    return init_device_mesh(device, tuple(MESH.values()), mesh_dim_names=tuple(MESH))


def placements(name, axes=None, table=None):
    """Return the placements of a parameter or input. `axes` is its memory order, if not the
    one of AXES: nn.Linear keeps a matrix `hf` as `fh`."""
    own, order = (table or INPUTS | PARAMETERS)[name], axes or AXES[name]
    return [Shard(order.index(AXES[name][p.dim])) if p.is_shard() else p for p in own]


def distribute(name, tensor, mesh, axes=None):
    return distribute_tensor(tensor, mesh, placements(name, axes))


def run(name, function, *operands):
    """Reshard the operands, whose axes are in the order of the plan, and run an operator.

    `function` gets local shards; for an operator without GRADIENTS it gets DTensors.
    """
    moved = [_moved(x, wanted) for x, wanted in zip(operands, OPERANDS[name], strict=True)]
    if name in GRADIENTS:
        blocks = [x.to_local(grad_placements=g) for x, g in zip(moved, GRADIENTS[name])]
        output = DTensor.from_local(function(*blocks), moved[0].device_mesh, OUTPUTS[name])
    else:
        output = function(*moved)
        # The masked sum of an embedding can be reduced only once.
        if any(p.is_partial() and type(p) is not Partial for p in output.placements):
            output = _moved(output, _summed(output.placements))
    if name in PINS:
        output = _moved(output, PINS[name])
    output.copies = {}
    return output


def _moved(x, wanted):
    """Return a tensor in other placements; consumers of an activation share the result."""
    wanted, copies = tuple(wanted), getattr(x, "copies", {})
    if wanted not in copies:
        # DTensor cannot make a replica partial: the first device keeps it, the others hold 0.
        whole = [p if p == q else r for p, q, r in zip(wanted, x.placements, _summed(wanted))]
        y = x.redistribute(placements=whole)
        if tuple(whole) != wanted:
            block, mesh = y.to_local(grad_placements=_summed(whole)), y.device_mesh
            if any(p != q and at for p, q, at in zip(wanted, whole, mesh.get_coordinate())):
                block = block - block.detach()
            y = DTensor.from_local(block, mesh, wanted)
        copies[wanted] = y
    return copies[wanted]


def _summed(placements):
    return [Replicate() if p.is_partial() else p for p in placements]
'''


def write(
    result: "Result", instance: "OperatorSharding", path: Path, options: Options
) -> list[Path]:
    """Write placements; cuts that are not from left to right are listed as `SHARD_ORDER`."""
    sharding = script.sharding_of(result, instance)
    gradient_table = script.table(
        "GRADIENTS",
        "Gradient placements of operands, where an operator needs no other shard.",
        _operand_gradients(sharding),
    )
    order_table = script.table(
        "SHARD_ORDER",
        "Shard orders that differ from DTensor's, major first. They run left to right here, "
        "with\n# the same results but different traffic; `policy.frameworks: [dtensor]` avoids "
        "them.",
        _unusual_shard_orders(sharding),
    )

    script.warn_of_state(sharding)
    tables = [*script.tables(sharding, _placements_code), gradient_table, order_table]
    return script.write_script(path, [_HEAD, *tables, _FUNCTIONS])


def placement_code(symbol: str) -> script.Code:
    """Return DTensor's expression for the placement along one mesh dimension."""
    if symbol == "B":
        return script.Code("Replicate()")
    if symbol == "P":
        return script.Code("Partial()")
    return script.Code(f"Shard({symbol.removeprefix('S')})")


def _placements_code(placement: "Layout") -> list[script.Code]:
    return [placement_code(symbol) for symbol, _ in placement]


def _operand_gradients(sharding: "Sharding") -> dict[str, list[list[script.Code]]]:
    """Return the operands' gradient placements for each operator that can run on local shards."""
    gradients = {}
    for node in sharding.view.nodes:
        signature_symbols = {symbol for symbol, _ in sharding.chosen[node]}
        if signature_symbols.isdisjoint(_non_local_axes(node)):
            operands = range(len(node.operands))
            gradients[node.name] = [
                _placements_code(sharding.gradient(node, operand)) for operand in operands
            ]
    return gradients


def _non_local_axes(node: "Node") -> set[str]:
    """Return the axis letters along which a shard alone is not enough to run an operator."""
    # `form.letters` has the terms of the einsum equation, such as ("bh", "hf", "bf").
    form = node.form
    if form.kind in ("embedding", "dispatch", "combine"):
        # These index into the axes that they add or remove, so they need their shard's offset.
        *operand_letters, output_letters = form.letters
        return set("".join(operand_letters)) ^ set(output_letters)
    # A norm, for example, needs the other shards of the `axis` that it works along. For an operator
    # without such an axis it is empty, and so matches no symbol.
    return {form.axis}


def _unusual_shard_orders(sharding: "Sharding") -> dict[str, dict[str, list[str]]]:
    """For layouts that do not split from left to right, list the mesh dimensions of each split."""
    from planner.models.operator_sharding import layouts

    mesh = sharding.view.mesh
    orders = {}
    # The owner is an operator or a parameter; `is_state` marks a parameter's optimizer state.
    for owner, layout, is_state in sharding.choices():
        if layouts.is_in_order(layout):
            continue
        name = f"state of {owner.name}" if is_state else owner.name
        orders[name] = {
            symbol: [mesh[dimension].name for dimension in layouts.dimensions_with(layout, symbol)]
            for symbol in layouts.symbols(layout)
            if layouts.is_split(symbol)
        }
    return orders
