"""Counts the live bytes of a GPU that offloads to its host, while both are played by one CPU."""

import weakref

import torch
from torch.distributed.tensor import DTensor
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_leaves
from trainer_memory import run_for_sizes


class TwoMemories(TorchDispatchMode):
    """Follows each storage. As in PyTorch, an operation on host tensors gives a host tensor.

    Without that rule, the gradients that FSDP1 allocates beside its offloaded shards would count
    as the GPU's.
    """

    def __init__(self, run=run_for_sizes):
        super().__init__()
        self._run = run
        self.total = self.peak = 0
        self._gpu_bytes = {}  # By the `id` of a live storage; `None` if it is on the host.
        resize = torch.UntypedStorage.resize_

        def resize_and_count(storage, size):  # FSDP frees and allocates in this way.
            resize(storage, size)
            self._count(storage, is_on_host=False)
            return storage

        torch.UntypedStorage.resize_ = resize_and_count

    def reset_peak(self):
        self.peak = self.total

    def is_on_host(self, tensor):
        return self._gpu_bytes.get(id(tensor.untyped_storage()), 0) is None

    def to_host(self, tensor):
        """Move a tensor to the host in place, and return it."""
        storage = tensor.untyped_storage()
        self._count(storage, is_on_host=True)
        self.total -= self._gpu_bytes[id(storage)] or 0
        self._gpu_bytes[id(storage)] = None
        return tensor

    def on_gpu(self, tensor):
        """Return a copy of a tensor on the GPU."""
        return torch.empty(tensor.shape, dtype=tensor.dtype).copy_(tensor)

    def _count(self, storage, *, is_on_host):
        """Note a storage's present size; `is_on_host` matters only for a new one."""
        key = id(storage)
        if key not in self._gpu_bytes:
            self._gpu_bytes[key] = None if is_on_host else 0
            weakref.finalize(storage, self._free, key)
        if self._gpu_bytes[key] is not None:
            self.total += storage.nbytes() - self._gpu_bytes[key]
            self._gpu_bytes[key] = storage.nbytes()
            self.peak = max(self.peak, self.total)

    def _free(self, key):
        self.total -= self._gpu_bytes.pop(key) or 0

    def __torch_dispatch__(self, operation, types, args=(), kwargs=None):
        if DTensor in types:
            return NotImplemented  # It comes back with the local shards.

        result = self._run(operation, args, kwargs)
        first = next(filter(torch.is_tensor, tree_leaves(args)), None)
        names_device = (kwargs or {}).get("device") is not None
        stays_on_host = first is not None and not names_device and self.is_on_host(first)
        for tensor in tree_leaves(result):
            if torch.is_tensor(tensor) and not isinstance(tensor, DTensor) and not tensor.is_meta:
                self._count(tensor.untyped_storage(), is_on_host=stays_on_host)
        return result
