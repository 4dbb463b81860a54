"""Reports all that decides what the model of each recipe computes, without building its weights."""

import runpy

import torch
from reports import report_each
from torchtitan.models.common import MoE, RoPE
from torchtitan.trainer import Trainer  # noqa: F401  (imported once, before the forks)

ATTRIBUTES = (
    *("eps", "softmax_scale", "window_size", "top_k", "route_norm", "route_scale"),
    *("num_expert_groups", "num_limited_groups", "load_balance_coeff"),
)


def report(path):
    config = runpy.run_path(str(path))["plan"]().model
    with torch.device("meta"):
        model = config.build()
    found = {name: list(weight.shape) for name, weight in model.state_dict().items()}
    found["is_tied"] = config.enable_weight_tying
    for name, module in model.named_modules():
        if name.endswith("aux_loss"):
            continue  # TorchTitan's flavours balance a whole step, `transformers` a micro-batch.
        found[name] = type(module).__name__
        found |= {f"{name}.{x}": getattr(module, x) for x in ATTRIBUTES if hasattr(module, x)}
        if isinstance(module, MoE):
            found[f"{name}.score"] = type(module.router.score_func).__name__
            found[f"{name}.activation"] = vars(module.routed_experts.activation_fn)
    _, rope, _, _ = next(config.traverse(RoPE.Config))
    found["rope"] = [str(each) for each in rope.build().cache[-1].tolist()]
    return found


report_each(report)
