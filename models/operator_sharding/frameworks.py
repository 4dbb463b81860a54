"""The rules by which DTensor, JAX, OneFlow and Megatron-LM restrict a sharding.

Signatures of operators and placements of tensors have one symbol per mesh dimension (see
`layouts`): a split axis, `B` for replicas or `P` for partial sums. An operator's *role* is its name
without the layer number, such as `qkv`.
"""

from planner.models.operator_sharding.graph import Shape
from planner.models.operator_sharding.input.fields import Fields
from planner.models.operator_sharding.layouts import B, Layout, in_order, is_in_order, symbols

_TENSOR_PARALLEL_AXIS = {
    "embedding": "v", "qkv": "a", "attention": "a", "projection": "a",
    "up": "f", "act": "f", "down": "f", "head": "v", "loss": "v",
}  # fmt: skip
"""The axis that Megatron-LM splits, by role: `v` vocabulary, `a` head groups, `f` feed-forward."""

MEGATRON = ("megatron", "megatron_sequence")
FLOAT32 = 4

RULES = {
    "dtensor": "mesh dimensions shard an axis from left to right",
    "jax": "no operator takes a partial sum",
    "oneflow": "at most two mesh dimensions, which shard from left to right",
    "megatron": "a dense `transformer`, tensor parallel on the last mesh dimension and data "
    "parallel on the others",
    "megatron_sequence": "as `megatron`, with sequence parallelism for norms and residual "
    "additions",
}


def supports_instance(framework: str, instance: Fields) -> bool:
    """Return whether a framework supports this kind of model and this number of mesh dimensions."""
    if framework == "oneflow":
        return sum(dimension.size > 1 for dimension in instance.topology.dimensions) <= 2
    if framework in MEGATRON:
        transformer = instance.model.transformer
        return transformer is not None and transformer.experts == 1
    return True


def megatron_signature(role: str, mesh_sizes: Shape, *, sequence_parallel: bool) -> Layout:
    """Return the signature of a transformer's operator in Megatron-LM.

    The last mesh dimension is tensor parallel (Shoeybi et al., arXiv 1909.08053), and the others
    split the batch `b`. Norms and residual additions are replicated, or split along the sequence
    `s` under sequence parallelism (Korthikanti et al., arXiv 2205.05198).
    """
    last = _TENSOR_PARALLEL_AXIS.get(role, "s" if sequence_parallel else "B")
    mesh_symbols = ["b"] * (len(mesh_sizes) - 1) + [last]
    pairs = zip(mesh_symbols, mesh_sizes, strict=True)
    return in_order([symbol if size > 1 else "B" for symbol, size in pairs])


def allows_signature(framework: str, role: str, signature: Layout, mesh_sizes: Shape) -> bool:
    """Return whether a framework can give an operator this signature."""
    if framework == "jax":
        return not any(symbol.startswith("P") for symbol in symbols(signature))
    if framework in MEGATRON:
        sequence_parallel = framework == "megatron_sequence"
        required = megatron_signature(role, mesh_sizes, sequence_parallel=sequence_parallel)
        return signature == required
    return is_in_order(signature)


def allows_placement(
    framework: str, placement: Layout, megatron_placement: Layout | None, *, is_state: bool
) -> bool:
    """Return whether a framework can store a parameter, or its optimizer state, in a placement.

    `megatron_placement` is the placement in which Megatron-LM's operator reads the parameter. It is
    `None` for the other frameworks.
    """
    if framework == "jax":
        return True
    if megatron_placement is None:
        return is_in_order(placement)

    # Megatron-LM stores a parameter as it is read. Only its distributed optimizer shards anything
    # along the data-parallel dimensions, which are all but the last.
    if placement[-1] != megatron_placement[-1]:
        return False
    return is_state or all(entry == B for entry in placement[:-1])


def megatron_state_bytes(optimizer_bytes: float, gradient_bytes: float) -> float:
    """Return the bytes per parameter that Megatron-LM's distributed optimizer shards.

    The optimizer reads float32 gradients, so it copies narrower ones. With weights and gradients,
    d ranks then hold 4 + 16/d bytes each for 16-bit gradients and 6 + 12/d for float32 ones
    (Megatron-Core's guide to the distributed optimizer).
    """
    gradient_copy = FLOAT32 if gradient_bytes < FLOAT32 else 0
    return optimizer_bytes + gradient_copy
