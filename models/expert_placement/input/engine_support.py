"""Which mixture-of-experts models the serving engines SGLang and vLLM can load with a placement.

An engine is given a placement as an *expert map*, the expert in each slot of each GPU. Whether it
follows the map depends on the weight loader of the model. `engine_support.toml` records this for
each `Family` of models, with the flags that the model needs; this module loads that table.

EPLB is the engines' built-in expert load balancer, and DeepEP is an all-to-all backend of SGLang.
"""

import tomllib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from importlib.resources import files
from typing import Literal

from planner.models.descriptions.number_formats import (
    SCALED_WEIGHT_BYTES,
    WEIGHT_BYTES,
    WeightFormat,
)

TP_SIZES = (1, 2, 4, 8)
"""Tensor-parallel sizes over which the heads and dense layers of every supported model divide."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Family:
    """Models of the catalog that share their code in both engines and their precision."""

    models: Sequence[str]
    """Names in the catalog."""
    precision: WeightFormat
    """The number format of the routed experts in the publisher's checkpoint."""
    sglang: Literal["replicas", "permutations"] | None = None
    """The maps that SGLang's loader follows: all, only those without replicas, or none."""
    sglang_cause: str = "it ignores the map and loads them in index order"
    """The explanation for the user if SGLang does not follow a map."""
    vllm: Literal["run", "read"] | None = None
    """Whether vLLM was run, or its source read, to confirm that it loads replicas for its EPLB.

    The planner's plug-in for vLLM depends on that. `None` means that it is not confirmed.
    """
    vllm_flags: str = ""
    """The flags that vLLM needs to load replicas."""
    deepep_precisions: Sequence[str] = ("BF16", "FP8", "FP4", "MXFP4")
    """The precisions in which SGLang's kernels for these experts take DeepEP's batches."""
    fp8_block: int = 128
    """Rows of an FP8 weight matrix that share one scale, and so cannot be split over GPUs."""
    int4_keeps_attention: bool = False
    """Whether its usual INT4 checkpoints leave attention and shared experts in 16 bits."""
    needs_hopper: bool = False
    """Whether SGLang lacks kernels for the attention or the experts on older NVIDIA GPUs."""
    runs_on_rtx_blackwell: bool = False
    """Whether such a model has kernels for RTX 50 and RTX PRO cards (SM120) too."""
    tp_sizes: Sequence[int] = TP_SIZES
    """The numbers of GPUs over which attention is sharded; on others it is data-parallel."""
    can_replicate_shared_expert: bool = False
    """Whether the model obeys `SGLANG_SHARED_EXPERT_TP1`."""
    dense_flags: str = "--moe-dense-tp-size 1"
    """SGLang's flags that keep dense layers whole on each GPU."""
    allows_more_gpus_than_experts: bool = False
    """Whether SGLang builds the model on more GPUs than a layer has experts."""

    @property
    def supports_replicas(self) -> bool:
        """Whether at least one engine is known to load a map with replicas."""
        return self.sglang == "replicas" or self.vllm is not None

    @property
    def bytes_per_weight(self) -> float:
        """The bytes of one weight in the published precision, without quantisation scales."""
        return WEIGHT_BYTES[self.precision]

    @property
    def scaled_bytes_per_weight(self) -> float:
        """The same with the scales, which is the value to advise for `model.bytes_per_weight`."""
        return SCALED_WEIGHT_BYTES[self.precision]

    def is_published_for(self, generation: str) -> bool:
        """Return whether GPUs of a `topology.gpu_generation` can run the published precision."""
        if self.precision == "BF16":
            return True
        if generation == "ampere":  # It lacks FP8, but Marlin widens 4 bits for the product.
            return self.precision in ("INT4", "MXFP4")
        if generation == "cdna2":  # It lacks FP8 too.
            return self.precision == "INT4"
        if generation == "cdna3":  # On AMD, SGLang loads publishers' FP4 only from MI350 on.
            return self.precision in ("INT4", "FP8")
        return generation not in ("volta", "turing")


_FILE = files(__package__) / "engine_support.toml"
_TABLE = tomllib.loads(_FILE.read_text(encoding="utf-8"))

SGLANG = f"SGLang {_TABLE['sglang']}"
VLLM = f"vLLM {_TABLE['vllm']}"
FAMILIES = {name: Family(**fields) for name, fields in _TABLE["families"].items()}
CHECKPOINTS: Mapping[str, str] = _TABLE["checkpoints"]
"""The publisher's repository id, for the names of the catalog that stand for one checkpoint."""
UNKNOWN = Family(models=(), precision="BF16", sglang="replicas", allows_more_gpus_than_experts=True)
"""What is assumed of a model that is not in the table."""


def family_of(model: str | None) -> Family | None:
    """Return the family of a name of the catalog; `None` if the model is unknown."""
    return next((family for family in FAMILIES.values() if model in family.models), None)
