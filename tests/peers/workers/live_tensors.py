"""Lists the tensors that are alive after a forward pass and at its peak, with their modules."""

import gc
from functools import partial

import torch
from torch.multiprocessing.reductions import StorageWeakRef
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_leaves

DELTA_RULE_CHUNK = 64
_PRODUCTS = ("mm", "bmm", "addmm", "_grouped_mm")


def compiled(function, **_):
    """`torch.compile` with Inductor's choice of the tensors to save, but without its kernels."""
    return torch._dynamo.optimize("aot_eager_decomp_partition", dynamic=False)(function)


def warm_up_compiler():
    """Import the compiler, which each forked report would otherwise do again."""
    # In a CUDA build, compiling registers a fake GPU. Autograd would start a thread for it and then
    # refuse to run in a fork, unless it has counted the devices before.
    torch.ones((), requires_grad=True).backward()

    compiled(lambda values: values.sin() * values)(torch.ones(2, requires_grad=True))


class Kernel(torch.autograd.Function):
    """Returns zeros of a shape. It saves the given tensors and, if asked, its output."""

    @staticmethod
    def forward(ctx, shape, saves_output, *tensors):
        output = tensors[0].new_zeros(shape)
        ctx.save_for_backward(*tensors, output if saves_output else None)
        return output


def saving_input(values, *_, **__):
    """A kernel that keeps the shape, and saves only its input."""
    return Kernel.apply(values.shape, False, values)


def delta_rule(q, k, v, g, beta, **_):
    """As `ops/gated_delta_rule/chunk.py` of fla-core 0.6.2, and `gdn/ops.py` of attn-gym 0.0.17."""
    inverses = v.new_zeros(*g.shape, DELTA_RULE_CHUNK)
    return Kernel.apply(v.shape, False, q, k, v, g, beta, inverses), None


class LiveTensors(TorchDispatchMode):
    """Notes each new storage. Products give zeros, so that the weights are never read."""

    def __init__(self, model):
        super().__init__()
        self.storages = []
        self.at_peak = []  # The entries of `alive` when the layers' tensors were largest.
        self.modules = [""]  # The names of those that are running, innermost last.
        for name, module in model.named_modules():
            # The others can lie inside a compiled function, whose graph a wrapper would change.
            if "norm" not in name and "rope" not in name and name.count(".") < 5:
                module._call_impl = partial(self._call, name, module._call_impl)

    @classmethod
    def ignore_compile_internals(cls):
        return True

    def _call(self, name, call, *given, **options):
        if torch.compiler.is_compiling():
            return call(*given, **options)
        self.modules.append(name)
        output = call(*given, **options)
        self.modules.pop()
        return output

    def __torch_dispatch__(self, operator, types, given=(), options=None):
        name = operator.overloadpacket.__name__
        inputs = [each for each in tree_leaves((given, options)) if torch.is_tensor(each)]
        if name in _PRODUCTS:
            left, right = inputs[1:3] if name == "addmm" else inputs[:2]
            dtype = given[-1] if isinstance(given[-1], torch.dtype) else left.dtype
            output = torch.zeros(*left.shape[:-1], right.shape[-1], dtype=dtype)
        else:
            output = operator(*given, **options or {})

        old = {each.untyped_storage()._cdata for each in inputs}
        for tensor in tree_leaves(output):
            if type(tensor) is torch.Tensor and tensor.untyped_storage()._cdata not in old:
                origin = f"{name} {list(tensor.shape)} {tensor.dtype}"
                storage = tensor.untyped_storage()
                entry = {"module": self.modules[-1], "origin": origin, "bytes": storage.nbytes()}
                self.storages.append((StorageWeakRef(storage), entry))
                self._note_peak()
        return output

    def _note_peak(self):
        self.storages = [(each, entry) for each, entry in self.storages if not each.expired()]
        entries = {each.cdata: entry for each, entry in self.storages}
        in_layers = [entry for entry in entries.values() if "layers." in entry["module"]]
        if sum(x["bytes"] for x in in_layers) > sum(x["bytes"] for x in self.at_peak):
            self.at_peak = in_layers

    def alive(self):
        """Return the `module`, `origin` and `bytes` of each storage that has not been freed."""
        gc.collect()
        entries = {each.cdata: entry for each, entry in self.storages if not each.expired()}
        return [
            entry | {"bytes": torch.UntypedStorage._new_with_weak_ptr(address).nbytes()}
            for address, entry in entries.items()
        ]
