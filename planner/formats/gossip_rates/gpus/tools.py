"""Recognises which GPU topology tool printed a text, so that it is read by the right format.

NVIDIA's tool prints a matrix of link classes (NV18, PIX, SYS). AMD's two tools print a matrix of
link types (XGMI, PCIE), or JSON or CSV with keys of their own.
"""

import re
from collections.abc import Sequence

from planner.formats.gossip_rates.gpus.matrices import Matrix, find_matrices
from planner.formats.sample import Sample
from planner.formats.source import Source

ROCM_LINK = r"\(Topology\) Link type between DRM devices ([0-9]{1,6}) and ([0-9]{1,6})"
"""How the JSON of `rocm-smi --showtopo` calls an entry."""
_AMD_LINK = re.compile(r'"link_type"\s*:|link_type_gpu_[0-9]')
_COMMANDS = {
    "nvidia-smi-topo": "nvidia-smi topo -m",
    "rocm-smi-topo": "rocm-smi --showtopo",
    "amd-smi-topo": "amd-smi topology",
}


def format_of_output(sample: Sample) -> str | None:
    """Return the name of the format for the output of a GPU topology tool, if the file is one."""
    # Searching for matrices is slow, and every one of them has some of these entries.
    has_entries = sample.has(r"(?i)\b(NV\d+|PIX|PXB|PHB|NODE|SYS|SOC|XGMI|PCIE)\b")
    has_gpus = sample.has(r"(?i)GPU ?\d|\d{4}:[0-9a-f]{2}:")
    matrices = find_matrices(sample.text) if has_entries and has_gpus else []
    return _format_name(sample.text, matrices)


def refuse_other_tool(source: Source, matrices: Sequence[Matrix]) -> None:
    """Raise `InputError` (`import-syntax`) with the right format if a GPU tool printed a text."""
    line = matrices[0].line if matrices else None
    if (name := _format_name(source.text, matrices)) is not None:
        fix = f"Import it with the format `{name}`."
        source.stop("import-syntax", f"this is what `{_COMMANDS[name]}` prints", fix, line=line)

    if any(matrix.kind == "peers" for matrix in matrices):
        message = "this table of `nvidia-smi topo -p2p` does not say how GPUs are joined"
        source.stop("import-syntax", message, "Give the output of `nvidia-smi topo -m`.", line=line)


def _format_name(text: str, matrices: Sequence[Matrix]) -> str | None:
    by_kind = {matrix.kind: matrix for matrix in matrices}
    if "classes" in by_kind:
        return "nvidia-smi-topo"

    # In a matrix, `rocm-smi` numbers the GPUs, and `amd-smi` gives their PCI addresses.
    link_types = by_kind.get("links")
    has_numbered_gpus = link_types is not None and link_types.names[0].startswith("GPU")
    if re.search(ROCM_LINK, text) or has_numbered_gpus:
        return "rocm-smi-topo"
    if _AMD_LINK.search(text) or link_types is not None:
        return "amd-smi-topo"
    return None
