"""Runs a model of any size on a CPU, by allocating its large tensors without computing them.

Linux gives a page no memory until it is written, so these tensors take only addresses.
"""

import torch
from torch.utils._pytree import tree_leaves, tree_map_only

LARGE = 2**18
"""Elements from which a tensor is not computed. Token ids and positions have fewer."""
_CHEAP = ("_unsafe_view", "all_gather_copy_in")
"""Operations that return views, although their schemas do not say so."""


def allocate_only(operation, args, kwargs):
    """Return the result of an operation, whose values are arbitrary if a tensor is large."""
    kwargs = kwargs or {}
    name = operation.overloadpacket.__name__
    if operation.is_view or name in _CHEAP:
        return operation(*args, **kwargs)
    if name in ("zeros", "new_zeros", "zeros_like"):
        result = getattr(torch.ops.aten, name.replace("zeros", "empty"))(*args, **kwargs)
        return result.zero_() if result.numel() < LARGE else result

    tensors = filter(torch.is_tensor, tree_leaves((args, kwargs)))
    if all(each.numel() < LARGE for each in tensors):
        return operation(*args, **kwargs)
    if operation.namespace == "c10d":
        return args[0], _handle_of(operation, args)
    if operation._schema.is_mutable:
        return kwargs.get("out", args[0]) if operation._schema.returns else None

    meta_args, meta_kwargs = _emptied((args, kwargs), "meta")
    if meta_kwargs.get("device"):
        meta_kwargs["device"] = "meta"
    return _emptied(operation(*meta_args, **meta_kwargs), "cpu")


def _handle_of(collective, args):
    """Run a collective of the fake group on tiny tensors, and return what its caller waits for."""
    shortest = min(each.numel() for each in tree_leaves(args) if torch.is_tensor(each))
    tiny = tree_map_only(torch.Tensor, lambda each: each.new_zeros(each.numel() // shortest), args)
    return collective(*tiny)[-1]


def _emptied(values, device):
    """Return nested values with unwritten tensors of the same layout on a device."""

    def empty(tensor):
        return torch.empty_strided(tensor.shape, tensor.stride(), dtype=tensor.dtype, device=device)

    return tree_map_only(torch.Tensor, empty, values)
