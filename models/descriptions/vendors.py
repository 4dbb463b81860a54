"""The vendor and the generation of a GPU, as far as its name tells."""

import re
from collections.abc import Sequence
from enum import IntEnum

from planner.models.descriptions.names import normalised

_AMD = re.compile(r"\bMI\d{3}", re.IGNORECASE)
_CDNA2 = re.compile(r"\bMI2\d\d", re.IGNORECASE)
_CDNA3 = re.compile(r"\bMI3[0-4]\d", re.IGNORECASE)
_NVIDIA = re.compile(r"\b(NVIDIA|RTX|T4|L4|(G?[BH]|[ALV])\d{2,3}(?!\d))", re.IGNORECASE)


class Generation(IntEnum):
    """NVIDIA's generations, each as ten times its lowest compute capability."""

    VOLTA = 70
    TURING = 75
    AMPERE = 80
    RTX_AMPERE = 86
    ADA = 89
    HOPPER = 90
    BLACKWELL = 100
    RTX_BLACKWELL = 120


_MODELS = {
    Generation.VOLTA: "v100",
    Generation.TURING: "t4|rtx20[678]0",
    Generation.AMPERE: "a[18]00|a30",
    Generation.RTX_AMPERE: "a10|a40|(rtx)?a[456]000|rtx30[5-9]0",
    Generation.ADA: r"l4|l20|rtx40[5-9]0|rtx\d+ada",
    Generation.HOPPER: "g?h[128]0",
    Generation.BLACKWELL: "g?b[123]00",
    Generation.RTX_BLACKWELL: "rtx50[5-9]0|rtxpro",
}
"""How the normalised names begin. The first match counts, so `a100` is not taken for `a10`."""


def generation_of(name: str) -> Generation | None:
    """Return the generation of an NVIDIA GPU; `None` for any other name."""
    model = re.sub("^(nvidia|tesla|geforce)+", "", normalised(name))
    return next((each for each, start in _MODELS.items() if re.match(start, model)), None)


def is_amd(name: str) -> bool:
    """Return whether the name of a GPU is that of an AMD Instinct."""
    return _AMD.search(name) is not None


def is_cdna2(name: str) -> bool:
    """Return whether a GPU is of AMD's series MI200, which has no FP8."""
    return _CDNA2.search(name) is not None


def is_cdna3(name: str) -> bool:
    """Return whether a GPU is of AMD's series MI300, which has FP8 but no FP4."""
    return _CDNA3.search(name) is not None


def is_hopper_or_blackwell(name: str) -> bool:
    """Return whether a GPU may be a data-centre GPU of these generations; an unknown one may."""
    generations = (Generation.HOPPER, Generation.BLACKWELL, None)
    return not is_amd(name) and generation_of(name) in generations


def mixes_vendors(names: Sequence[str]) -> bool:
    """Return whether there are GPUs of both AMD and NVIDIA; other names count for neither."""
    others = [name for name in names if not is_amd(name)]
    return len(others) < len(names) and any(map(_NVIDIA.search, others))
