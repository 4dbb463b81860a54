"""The vendor of a GPU, as far as its name tells."""

import re
from collections.abc import Sequence

_AMD = re.compile(r"\bMI\d{3}", re.IGNORECASE)
_NVIDIA = re.compile(r"\b(NVIDIA|RTX|T4|L4|(G?[BH]|[ALV])\d{2,3}(?!\d))", re.IGNORECASE)


def is_amd(name: str) -> bool:
    """Return whether the name of a GPU is that of an AMD Instinct."""
    return _AMD.search(name) is not None


def mixes_vendors(names: Sequence[str]) -> bool:
    """Return whether there are GPUs of both AMD and NVIDIA; other names count for neither."""
    others = [name for name in names if not is_amd(name)]
    return len(others) < len(names) and any(map(_NVIDIA.search, others))
