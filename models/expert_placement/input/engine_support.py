"""The models whose experts SGLang and vLLM are known to place, from `engine_support.toml`."""

import tomllib
from collections.abc import Sequence
from dataclasses import dataclass
from importlib.resources import files
from typing import Literal

from planner.models.expert_placement.input.fields import Model

TP_SIZES = (1, 2, 4, 8)
"""Tensor-parallel sizes over which the heads and dense layers of every supported model divide."""
FP8_BLOCK = 128
"""Rows that share one scale, and so cannot be split over GPUs."""
_WEIGHT_BYTES = {"BF16": 2.0, "FP8": 1.0, "FP4": 0.5, "MXFP4": 0.5, "INT4": 0.5}


@dataclass(frozen=True, slots=True, kw_only=True)
class Family:
    """Models of the catalog that share their code in both engines and their precision."""

    models: Sequence[str]
    precision: str
    """Of the routed experts in the publisher's checkpoint."""
    sglang: Literal["replicas", "permutations"] | None = None
    """The maps that SGLang's loader follows: any, or only those without replicas."""
    sglang_cause: str = "it ignores the map and loads them in index order"
    """Why it does not follow the others."""
    vllm: Literal["run", "read"] | None = None
    """How we know that vLLM loads replicas for its EPLB, and so for the plug-in, if it does."""
    vllm_flags: str = ""
    """Flags that this needs."""
    has_deepep: bool = True
    """Whether SGLang's kernels for this precision work with DeepEP."""
    can_replicate_shared_expert: bool = False
    """Whether the model obeys `SGLANG_SHARED_EXPERT_TP1`."""
    dense_flags: str = "--moe-dense-tp-size 1"
    """SGLang's flags that keep dense layers whole on each GPU."""
    allows_more_gpus_than_experts: bool = False
    """Whether SGLang builds the model on more GPUs than a layer has experts."""

    @property
    def bytes_per_weight(self) -> float:
        """The width of `precision`, without its scales."""
        return _WEIGHT_BYTES[self.precision]


_FILE = files(__package__) / "engine_support.toml"
_TABLE = tomllib.loads(_FILE.read_text(encoding="utf-8"))

SGLANG = f"SGLang {_TABLE['sglang']}"
VLLM = f"vLLM {_TABLE['vllm']}"
FAMILIES = {name: Family(**fields) for name, fields in _TABLE["families"].items()}


def family_of(model: str | None) -> Family | None:
    """Return the family of a name of the catalog; `None` if the model is unknown."""
    return next((family for family in FAMILIES.values() if model in family.models), None)


def shared_expert_divides(model: Model, family: Family, gpus: int) -> bool:
    """Return whether SGLang can shard the shared expert over so many GPUs."""
    width = (model.shared_experts or 0) * (model.intermediate or 0)
    # Beside FP4 experts, the shared one is FP8.
    is_fp8 = family.precision in ("FP8", "FP4") or model.bytes_per_weight == 1
    block = FP8_BLOCK if is_fp8 else 1
    return width % (gpus * block) == 0
