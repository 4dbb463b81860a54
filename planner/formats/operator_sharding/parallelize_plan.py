"""Writes the last mesh dimension of a plan as styles for PyTorch's `parallelize_module`.

Linear layers, embeddings and norms are modules, which can reshard their input and output. Other
operators work on the local shards that they receive.
"""

# The file lists the styles of each module:
#
#     PLAN = {
#         'up_0': [ColwiseParallel(input_layouts=Replicate(), output_layouts=Shard(2), ...)],
#     }
#
# Along the last mesh dimension, a tensor's placement is one symbol: `S<axis>` (sharded), `B`
# (replicated) or `P` (partial sum). An operator's signature is the letter of the axis that it
# splits, or `B`, or starts with `P` if it takes partial sums.
#
# An operator is a `node`, and a `slot` is the number of one of its operands. `Sharding` holds the
# plan: `chosen[node]` is a signature, and `placement(node, slot)` the placement that it requires of
# an operand. `view.pins` has the placements that the user has fixed.

from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format, Target
from planner.formats.operator_sharding import script
from planner.formats.operator_sharding.dtensor import placement_code
from planner.formats.options import Options
from planner.models.base.errors import CapabilityError

if TYPE_CHECKING:
    from planner.models.operator_sharding.graph import Node, Tensor
    from planner.models.operator_sharding.instance import OperatorSharding
    from planner.models.operator_sharding.layouts import Layout
    from planner.models.operator_sharding.step import Sharding
    from planner.results.result import Result

FORMAT = Format(
    name="parallelize-plan",
    summary=(
        "A PyTorch tensor-parallel plan: ColwiseParallel, RowwiseParallel or "
        "SequenceParallel per module."
    ),
    problems=("operator_sharding",),
    suffixes=(".py",),
    write="planner.formats.operator_sharding.parallelize_plan:write",
    target=Target(
        program="PyTorch tensor parallelism",
        loaded_in=("PyTorch 2.13.0",),
        test="test_sharded_operators.py::test_parallelize_plan_on_four_ranks",
        note="Loss and gradients on four ranks match a single device.",
    ),
)

_HEAD = '''"""Tensor-parallel styles, written by topoplan.

    parallelize(model, mesh, {"qkv_0": ["layers.0.wq", "layers.0.wk", "layers.0.wv"], ...})

A matmul is an nn.Linear whose features are flattened in the order of their letters. Other mesh
dimensions are data parallel; that, and weight sharding, is left to DDP or fully_shard. Logits
that are split by class stay a DTensor, for loss_parallel().
"""

from torch.distributed.tensor import Replicate, Shard
from torch.distributed.tensor.parallel import (
    ColwiseParallel,
    PrepareModuleInput,
    PrepareModuleOutput,
    RowwiseParallel,
    SequenceParallel,
    parallelize_module,
)
'''

_FUNCTIONS = '''
def parallelize(model, mesh, paths=None):
    """Apply the plan on a mesh of one dimension; `paths` has the modules of each operator that
    are not named like it."""
    if mesh.size() != SIZE:
        raise ValueError(f"the plan is for {SIZE} devices, not {mesh.size()}")
    for name, styles in PLAN.items():
        found = (paths or {}).get(name, name)
        for path in [found] if isinstance(found, str) else found:
            for style in styles:
                parallelize_module(model.get_submodule(path), mesh, style)
    return model
'''
_MODULES = ("matmul", "embedding", "norm")


def write(
    result: "Result", instance: "OperatorSharding", path: Path, options: Options
) -> list[Path]:
    """Write the styles; raises `CapabilityError` for the first operator that has none."""
    sharding = script.sharding_of(result, instance)
    view = instance.view
    for node in view.nodes:
        if not _is_data_parallel_outside(sharding, node):
            raise _refusal(node, "does not split the batch on all mesh dimensions but the last")
        if not _is_module(node) and not _runs_locally(sharding, node):
            raise _refusal(node, "is not a module, but needs resharding or a collective")

    plan = {node.name: _styles(sharding, node) for node in view.nodes if _is_module(node)}
    inputs = {
        tensor.name: placement_code(_passed_as(sharding, tensor))
        for tensor in view.tensors.values()
        if tensor.role == "input"
    }
    tables = [
        f"SIZE = {view.sizes[-1]}\n",
        script.table("INPUTS", "The shard of each input that a device receives.", inputs),
        script.table(
            "PLAN", "The styles of each module, in the order in which they are applied.", plan
        ),
    ]

    script.warn_of_state(sharding, places_parameters=False)
    return script.write_script(path, [_HEAD, *tables, _FUNCTIONS])


def _refusal(node: "Node", why: str) -> CapabilityError:
    return CapabilityError(
        f"parallelize_module cannot run this plan: `{node.name}` {why}. Export `dtensor`, pin that "
        "operator, or solve a transformer with `--set 'policy.frameworks=[megatron_sequence]'`."
    )


def _is_module(node: "Node") -> bool:
    return node.form.kind in _MODULES


def _last_symbol(layout: "Layout") -> str:
    # A layout has a pair (symbol, order of the split) for each mesh dimension.
    symbol, _ = layout[-1]
    return symbol


def _is_data_parallel_outside(sharding: "Sharding", node: "Node") -> bool:
    """Return whether the other mesh dimensions split the first operand's first axis, the batch."""
    outer = zip(sharding.placement(node, 0)[:-1], sharding.view.sizes[:-1], strict=True)
    return all(symbol == "S0" or size == 1 for (symbol, _), size in outer)


def _passed_as(sharding: "Sharding", tensor: "Tensor") -> str:
    """Return the placement in which a tensor is passed from one operator to the next."""
    view = sharding.view
    source = sharding.home(tensor)  # The placement in which it is produced or stored.

    # A module can reshard its output, and the caller can supply an unpinned input in any placement.
    # A tensor without a producer is an input.
    if tensor.producer is None:
        can_reshard = tensor not in view.pins
    else:
        can_reshard = _is_module(view.nodes[tensor.producer])
    if not can_reshard:
        return _last_symbol(source)

    # Prefer the placement of a reader that is not a module, as it cannot reshard its input.
    readers = sharding.readers(tensor)
    if readers:
        plain_readers = [(node, slot) for node, slot in readers if not _is_module(node)]
        reader, slot = (plain_readers or readers)[0]
        symbol = _last_symbol(sharding.placement(reader, slot))
    else:
        symbol = _last_symbol(view.pins.get(tensor, source))

    # The styles reduce a partial sum before they pass it on.
    return "B" if symbol == "P" else symbol


def _runs_locally(sharding: "Sharding", node: "Node") -> bool:
    """Return whether an operator needs no communication, in the forward or the backward pass."""
    from planner.models.operator_sharding.layouts import OUTPUT

    # These operators exchange tokens with experts, or vertices between partitions of a graph.
    if node.form.kind in ("dispatch", "combine", "aggregate"):
        return False
    produced = sharding.placement(node, OUTPUT)
    if sharding.view.pins.get(node.output, produced) != produced:
        return False

    for slot, operand in enumerate(node.operands):
        if operand.role == "parameter":
            return False
        if _passed_as(sharding, operand) != _last_symbol(sharding.placement(node, slot)):
            return False
        # A partial gradient would need an all-reduce, but inputs have no gradient.
        if operand.role != "input" and _last_symbol(sharding.gradient(node, slot)) == "P":
            return False
    return True


def _token_axes(node: "Node") -> str:
    """Return the letters of the leading axes that a module passes through, such as the batch."""
    form = node.form
    activation, *weights = node.operands
    has_own_weights = all(
        weight.role == "parameter" and len(weight.readers) == 1 for weight in weights
    )
    if activation.role == "parameter" or not has_own_weights:
        raise _refusal(node, "is not an activation with weights of its own")

    # `form.letters` names the axes of each operand and then of the output, as in einsum: a linear
    # layer `bsh,hf->bsf` has the token axes `bs`. The feature axes are those of the weight, or for
    # a norm the one axis that it normalises, `form.axis`.
    input_letters = form.letters[0]
    output_letters = form.letters[-1]
    features = form.axis or form.letters[1]
    tokens = "".join(letter for letter in input_letters if letter not in features)

    # A weight axis in both input and output makes a batched product, which nn.Linear cannot do.
    is_batched = form.kind != "norm" and set(input_letters) & set(output_letters) != set(tokens)
    are_leading = input_letters.startswith(tokens) and output_letters.startswith(tokens)
    if is_batched or not are_leading:
        raise _refusal(node, "is not a module that works on the last axes")
    return tokens


def _styles(sharding: "Sharding", node: "Node") -> list[script.Code]:
    """Return the styles of a module, or raise `CapabilityError` if none supports its signature."""
    from planner.models.operator_sharding.layouts import OUTPUT, is_split, split_axis

    tokens = _token_axes(node)
    signature = _last_symbol(sharding.chosen[node])

    # The input is resharded from `received` to `needed`, the output from `produced` to `passed`.
    received = _passed_as(sharding, node.operands[0])
    needed = _last_symbol(sharding.placement(node, 0))
    produced = _last_symbol(sharding.placement(node, OUTPUT))
    passed = _passed_as(sharding, node.output)

    # The feature axes are flattened into one, so only the first of them can be sharded. It follows
    # the token axes, and so has the index `len(tokens)`.
    splits_inner_feature = any(
        is_split(symbol) and split_axis(symbol) > len(tokens)
        for symbol in (received, needed, produced, passed)
    )
    takes_partial_sum = signature.startswith("P") or received == "P"
    splits_normalised_axis = signature == node.form.axis
    if splits_inner_feature or takes_partial_sum or splits_normalised_axis:
        why = f"runs as `{signature}` from `{received}` to `{passed}`, which no style supports"
        raise _refusal(node, why)

    # Logits that are split by class stay a DTensor, for `loss_parallel()`.
    feeds_parallel_loss = any(
        reader.form.kind == "cross_entropy"
        and _last_symbol(sharding.chosen[reader]) == reader.form.axis
        for reader, _ in sharding.readers(node.output)
    )
    output_option = f"use_local_output={not feeds_parallel_loss}"

    # A split feature axis is tensor parallelism, whose styles reshard input and output themselves.
    if signature != "B" and signature not in tokens:
        # A split of the output's features is column-wise; one of the contracted axis is row-wise.
        style = "ColwiseParallel" if signature in node.output.letters else "RowwiseParallel"
        return [
            script.Code(
                f"{style}(input_layouts={placement_code(received)}, "
                f"output_layouts={placement_code(passed)}, {output_option})"
            )
        ]

    # Otherwise the module is replicated or splits a token axis, and resharding needs extra styles.
    styles = []
    if received != needed:
        styles.append(
            f"PrepareModuleInput(input_layouts={placement_code(received)}, "
            f"desired_input_layouts={placement_code(needed)}, use_local_output=True)"
        )
    if signature != "B":
        sequence_axis = tokens.index(signature)
        styles.append(f"SequenceParallel(sequence_dim={sequence_axis}, use_local_output=True)")
    if produced != passed:
        styles.append(
            f"PrepareModuleOutput(output_layouts={placement_code(produced)}, "
            f"desired_output_layouts={placement_code(passed)}, {output_option})"
        )
    return [script.Code(style) for style in styles]
