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
# An operator is a `node` of the graph. Along one mesh dimension, the linear layer `bsh,hf->bsf`
# can run in these ways, among others:
#
#     signature        input placement          output placement   style
#     f (splits f)     B (replicated)           S2                 ColwiseParallel
#     h (splits h)     S2 (sharded on axis 2)   P (partial sum)    RowwiseParallel
#     s (splits s)     S1                       S1                 SequenceParallel
#     B (replicated)   B                        B                  none
#
# A tensor is *pinned* if the user has fixed its placement.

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
        loaded_in=("PyTorch 2.16.0",),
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
        if not _outer_dimensions_split_batch(sharding, node):
            raise _refusal(node, "does not split the batch on all mesh dimensions but the last")
        if not _is_module(node) and not _runs_locally(sharding, node):
            raise _refusal(node, "is not a module, but needs resharding or a collective")

    plan = {node.name: _styles(sharding, node) for node in view.nodes if _is_module(node)}
    inputs = {
        tensor.name: placement_code(_passed_placement(sharding, tensor))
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


def _last_placement(layout: "Layout") -> str:
    # A layout has a pair (placement, order of the split) for each mesh dimension.
    placement, _ = layout[-1]
    return placement


def _outer_dimensions_split_batch(sharding: "Sharding", node: "Node") -> bool:
    """Return whether all mesh dimensions but the last are data parallel for an operator."""
    # The batch is axis 0 of operand 0. A mesh dimension of size 1 splits nothing.
    outer = zip(sharding.placement(node, 0)[:-1], sharding.view.sizes[:-1], strict=True)
    return all(placement == "S0" or size == 1 for (placement, _), size in outer)


def _required_placement(sharding: "Sharding", node: "Node", position: int) -> str:
    """Return the planned placement of an operator's operand, or of its result for `OUTPUT`."""
    return _last_placement(sharding.placement(node, position))


def _passed_placement(sharding: "Sharding", tensor: "Tensor") -> str:
    """Return the placement in which a tensor is passed from one operator to the next."""
    original_layout = sharding.home(tensor)  # The layout in which it is produced or stored.
    if not _sender_can_reshard(sharding, tensor):
        return _last_placement(original_layout)

    readers = sharding.readers(tensor)
    if readers:
        # A reader that is not a module cannot reshard its input, so it takes precedence.
        non_modules = [(node, position) for node, position in readers if not _is_module(node)]
        reader, position = non_modules[0] if non_modules else readers[0]
        wanted = _required_placement(sharding, reader, position)
    else:  # A final result stays as it is, unless it is pinned.
        wanted = _last_placement(sharding.view.pins.get(tensor, original_layout))

    # The styles reduce a partial sum before they pass it on.
    return "B" if wanted == "P" else wanted


def _sender_can_reshard(sharding: "Sharding", tensor: "Tensor") -> bool:
    view = sharding.view
    if tensor.producer is None:  # The caller supplies an input as needed, unless it is pinned.
        return tensor not in view.pins
    return _is_module(view.nodes[tensor.producer])  # Only a module can reshard its output.


def _runs_locally(sharding: "Sharding", node: "Node") -> bool:
    """Return whether an operator needs no communication, in the forward or the backward pass."""
    from planner.models.operator_sharding.layouts import OUTPUT

    # These operators exchange tokens with experts, or vertices between partitions of a graph.
    if node.form.kind in ("dispatch", "combine", "aggregate"):
        return False

    # An output that is pinned to another layout would have to be resharded.
    produced = sharding.placement(node, OUTPUT)
    if sharding.view.pins.get(node.output, produced) != produced:
        return False

    for position, operand in enumerate(node.operands):
        if operand.role == "parameter":  # The styles shard only the parameters of modules.
            return False
        if _passed_placement(sharding, operand) != _required_placement(sharding, node, position):
            return False
        # A partial gradient would need an all-reduce, but inputs have no gradient.
        if operand.role != "input" and _last_placement(sharding.gradient(node, position)) == "P":
            return False
    return True


def _check_own_weights(node: "Node") -> None:
    """Require an activation as the first operand, followed by weights that no one else reads."""
    activation, *weights = node.operands
    has_own_weights = all(
        weight.role == "parameter" and len(weight.readers) == 1 for weight in weights
    )
    if activation.role == "parameter" or not has_own_weights:
        raise _refusal(node, "is not an activation with weights of its own")


def _token_axes(node: "Node") -> str:
    """Return the letters of the leading axes that a module passes through, such as the batch.

    Axes are named as in einsum. The linear layer `bsh,hf->bsf` has the token axes `bs`, and the
    feature axes `hf`, which are those of its weight. A norm's feature axis is the normalised one.
    """
    form = node.form
    input_axes = form.letters[0]
    output_axes = form.letters[-1]
    feature_axes = form.axis or form.letters[1]  # Of a norm, or else of the weight.
    token_axes = "".join(axis for axis in input_axes if axis not in feature_axes)

    # nn.Linear cannot do a batched product such as `bed,edf->bef`, which keeps the weight's axis e.
    kept_axes = set(input_axes) & set(output_axes)
    is_batched = form.kind != "norm" and kept_axes != set(token_axes)
    are_leading = input_axes.startswith(token_axes) and output_axes.startswith(token_axes)
    if is_batched or not are_leading:
        raise _refusal(node, "is not a module that works on the last axes")
    return token_axes


def _signature(sharding: "Sharding", node: "Node") -> str:
    """Return how the plan runs an operator along the last mesh dimension.

    This is the letter of the axis that it splits, or `B` if it is replicated. It starts with `P`
    if the operator takes partial sums.
    """
    signature, _ = sharding.chosen[node][-1]
    return signature


def _splits_inner_feature(placement: str, token_axes: str) -> bool:
    """Return whether a placement splits a feature axis other than the first.

    A module flattens its feature axes into one, so it can shard only the first of them. After the
    token axes `bs`, for example, it can use `S2` but not `S3`.
    """
    from planner.models.operator_sharding.layouts import is_split, split_axis

    first_feature_index = len(token_axes)
    return is_split(placement) and split_axis(placement) > first_feature_index


def _feeds_parallel_loss(sharding: "Sharding", node: "Node") -> bool:
    """Return whether an operator's output is read by a cross entropy that is split by class."""
    for reader, _ in sharding.readers(node.output):
        if reader.form.kind == "cross_entropy":
            class_axis = reader.form.axis
            if _signature(sharding, reader) == class_axis:
                return True
    return False


def _styles(sharding: "Sharding", node: "Node") -> list[script.Code]:
    """Return the styles of a module, or raise `CapabilityError` if none supports its signature."""
    from planner.models.operator_sharding.layouts import OUTPUT

    _check_own_weights(node)
    token_axes = _token_axes(node)
    signature = _signature(sharding, node)

    # The input is resharded from `received` to `needed`, the output from `produced` to `passed`.
    received = _passed_placement(sharding, node.operands[0])
    needed = _required_placement(sharding, node, 0)
    produced = _required_placement(sharding, node, OUTPUT)
    passed = _passed_placement(sharding, node.output)

    splits_inner_feature = any(
        _splits_inner_feature(placement, token_axes)
        for placement in (received, needed, produced, passed)
    )
    takes_partial_sum = signature.startswith("P") or received == "P"
    splits_normalised_axis = signature == node.form.axis
    if splits_inner_feature or takes_partial_sum or splits_normalised_axis:
        why = f"runs as `{signature}` from `{received}` to `{passed}`, which no style supports"
        raise _refusal(node, why)

    stays_dtensor = _feeds_parallel_loss(sharding, node)  # `loss_parallel()` needs a DTensor.
    output_option = f"use_local_output={not stays_dtensor}"

    # The two styles that split a feature axis also reshard the input and the output.
    is_replicated = signature == "B"
    if not is_replicated and signature not in token_axes:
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
    if not is_replicated:
        sequence_axis = token_axes.index(signature)
        styles.append(f"SequenceParallel(sequence_dim={sequence_axis}, use_local_output=True)")
    if produced != passed:
        styles.append(
            f"PrepareModuleOutput(output_layouts={placement_code(produced)}, "
            f"desired_output_layouts={placement_code(passed)}, {output_option})"
        )
    return [script.Code(style) for style in styles]
