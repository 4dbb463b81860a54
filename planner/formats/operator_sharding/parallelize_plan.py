"""The last mesh dimension of a plan as styles for PyTorch's `parallelize_module`.

Linear layers, embeddings and norms are modules, which can reshard their input and output. Other
operators work on the local shards that they receive.
"""

from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format, Target
from planner.formats.operator_sharding import script
from planner.formats.operator_sharding.dtensor import spell_word
from planner.formats.options import Options
from planner.models.base.errors import CapabilityError

if TYPE_CHECKING:
    from planner.models.operator_sharding.graph import Node, Tensor
    from planner.models.operator_sharding.instance import OperatorSharding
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
    sharding, view = script.sharding_of(result, instance), instance.view
    for node in view.nodes:
        outer = zip(sharding.at(node, 0)[:-1], view.sizes, strict=False)
        if any(word != "S0" and size > 1 for (word, _), size in outer):
            raise _refusal(node, "does not split the batch on all mesh dimensions but the last")
        if node.form.kind not in _MODULES and not _is_plain(sharding, node):
            raise _refusal(node, "is not a module, but needs resharding or a collective")
    plan = {x.name: _styles(sharding, x) for x in view.nodes if x.form.kind in _MODULES}
    given = [each for each in view.tensors.values() if each.role == "input"]
    inputs = {each.name: spell_word(_passed(sharding, each)) for each in given}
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


def _passed(sharding: "Sharding", tensor: "Tensor") -> str:
    """Return the placement in which a tensor is handed from one operator to the next."""
    view, home = sharding.view, sharding.home(tensor)
    if tensor.producer is None:
        is_fixed = tensor in view.pins
    else:
        is_fixed = view.nodes[tensor.producer].form.kind not in _MODULES
    if is_fixed:
        return home[-1][0]
    readers = sorted(sharding.readers(tensor), key=lambda each: each[0].form.kind in _MODULES)
    word = (sharding.at(*readers[0]) if readers else view.pins.get(tensor, home))[-1][0]
    return "B" if word == "P" else word


def _is_plain(sharding: "Sharding", node: "Node") -> bool:
    """Return whether an operator finds its operands, and leaves their gradients, in place."""
    made = sharding.at(node, -1)
    return (
        node.form.kind not in ("dispatch", "combine", "aggregate")
        and sharding.view.pins.get(node.output, made) == made
        and all(
            tensor.role != "parameter"
            and _passed(sharding, tensor) == sharding.at(node, slot)[-1][0]
            and (tensor.role == "input" or sharding.gradient(node, slot)[-1][0] != "P")
            for slot, tensor in enumerate(node.operands)
        )
    )


def _tokens(node: "Node") -> str:
    """Return the leading letters that a module passes through."""
    form, (source, *weights) = node.form, node.operands
    if source.role == "parameter" or any(x.role != "parameter" or x.readers[1:] for x in weights):
        raise _refusal(node, "is not an activation with weights of its own")
    features = form.axis or form.letters[1]
    tokens = "".join(each for each in form.letters[0] if each not in features)
    is_batched = form.kind != "norm" and set(form.letters[0]) & set(form.letters[-1]) != set(tokens)
    if is_batched or not all(form.letters[slot].startswith(tokens) for slot in (0, -1)):
        raise _refusal(node, "is not a module that works on the last axes")
    return tokens


def _styles(sharding: "Sharding", node: "Node") -> list[script.Code]:
    tokens, word = _tokens(node), sharding.chosen[node][-1][0]
    words = [
        *(_passed(sharding, node.operands[0]), sharding.at(node, 0)[-1][0]),
        *(sharding.at(node, -1)[-1][0], _passed(sharding, node.output)),
    ]
    is_inner = any(each[0] == "S" and int(each[1]) > len(tokens) for each in words)
    if is_inner or "P" in (word[0], words[0]) or word == node.form.axis:
        raise _refusal(
            node, f"runs as `{word}` from `{words[0]}` to `{words[-1]}`, which no style supports"
        )
    given, wanted, made, passed = map(spell_word, words)
    local = not any(
        reader.form.kind == "cross_entropy" and sharding.chosen[reader][-1][0] == reader.form.axis
        for reader, _ in sharding.readers(node.output)
    )
    end = f"output_layouts={passed}, use_local_output={local})"
    if word != "B" and word not in tokens:
        style = "ColwiseParallel" if word in node.output.letters else "RowwiseParallel"
        return [script.Code(f"{style}(input_layouts={given}, {end}")]
    styles = []
    if given != wanted:
        layouts = f"input_layouts={given}, desired_input_layouts={wanted}"
        styles.append(f"PrepareModuleInput({layouts}, use_local_output=True)")
    if word != "B":
        styles.append(f"SequenceParallel(sequence_dim={tokens.index(word)}, use_local_output=True)")
    if made != passed:
        styles.append(f"PrepareModuleOutput(output_layouts={made}, desired_{end}")
    return list(map(script.Code, styles))
