"""Which tool a text on GPUs comes from, for formats that were given the output of another."""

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
    return _format(sample.text, matrices)


def refuse_known(source: Source, matrices: Sequence[Matrix]) -> None:
    """Raise `InputError` (`import-syntax`) where a text is the output of a tool that is known."""
    line = matrices[0].line if matrices else None
    if (name := _format(source.text, matrices)) is not None:
        fix = f"Import it with the format `{name}`."
        source.stop("import-syntax", f"this is what `{_COMMANDS[name]}` prints", fix, line=line)
    if any(matrix.kind == "peers" for matrix in matrices):
        message = "this table of `nvidia-smi topo -p2p` does not say how GPUs are joined"
        source.stop("import-syntax", message, "Give the output of `nvidia-smi topo -m`.", line=line)


def _format(text: str, matrices: Sequence[Matrix]) -> str | None:
    by_kind = {matrix.kind: matrix for matrix in matrices}
    links = by_kind.get("links")
    if "classes" in by_kind:
        return "nvidia-smi-topo"
    if re.search(ROCM_LINK, text) or (links and links.names[0].startswith("GPU")):
        return "rocm-smi-topo"
    return "amd-smi-topo" if _AMD_LINK.search(text) or links else None
