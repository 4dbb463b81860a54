"""The matrix of `nvidia-smi topo -m`: the GPU interconnect of one machine.

Every GPU becomes a worker, and any pair may exchange at the rate of their class of link. The matrix
names classes, not rates: NV# (# bonded NVLinks), PIX (one PCIe bridge), PXB (several), PHB (a host
bridge), NODE (host bridges of one NUMA node), SYS (between NUMA nodes; SOC in old drivers). An
NVLink has 25 GB/s in one direction from V100 to H100, so that NV18 is 450 GB/s, and 50 GB/s from
B200 on: half of [what NVIDIA publishes](https://www.nvidia.com/en-us/data-center/nvlink/) for both.
The name of a GPU anywhere in the text decides, else the number of links, and the instance says
which it was. The other rates are those that NCCL assumes (src/graph/topo.h): 12 GB/s for PCIe of
the third generation, 10 GB/s between sockets. The slower direction of a pair counts.

The text may be part of a log or an email: NICs, affinities, the legend and other tables are
ignored.
"""

# For example:
#
#             GPU0  GPU1  GPU2
#     GPU0     X    NV12  SYS
#     GPU1    NV12   X    SYS
#     GPU2    SYS   SYS    X

import re
from pathlib import Path
from typing import NamedTuple

from planner.formats.accounting import note
from planner.formats.format import Format
from planner.formats.gossip_rates.gpus.matrices import find_matrices, only_matrix, read_entries
from planner.formats.gossip_rates.gpus.network import OPTIONS, machine_instance
from planner.formats.gossip_rates.gpus.tools import format_of_output, refuse_other_tool
from planner.formats.options import Options
from planner.formats.sample import Match, Sample
from planner.formats.source import Source
from planner.formats.yaml_writer import InstanceData


class _GpuModel(NamedTuple):
    """A family of GPUs with the same NVLinks."""

    name_pattern: str
    """A regular expression for the family's names: `G?B[123]00` matches `B200` and `GB300`."""
    links: int
    """The NVLinks of one GPU."""
    link_rate: float
    """GB/s of one link in one direction."""


class _Connection(NamedTuple):
    """An entry of the matrix: `NV12` has the class `nv` and 12 links, and any other has one."""

    link_class: str
    links: int


RATES = {
    "pix": "12 GB/s",
    "pxb": "12 GB/s",
    "phb": "12 GB/s",
    "node": "12 GB/s",
    "sys": "10 GB/s",
}
"""Usual rate of each class of link but NVLink."""
MODELS = {
    "P100": _GpuModel(r"P100", 4, 20.0),
    "RTX A6000": _GpuModel(r"A40|RTX A[456][05]00|RTX 3090", 4, 14.0625),
    "V100": _GpuModel(r"V100", 6, 25.0),
    "A100": _GpuModel(r"A[18]00", 12, 25.0),
    "H100": _GpuModel(r"G?H[128]00|H20", 18, 25.0),
    "B200": _GpuModel(r"G?B[123]00", 18, 50.0),
    "Rubin": _GpuModel(r"Rubin", 36, 50.0),
}
"""The GPUs that have NVLink.

NVIDIA publishes the rates of all links in both directions together: 300 GB/s for V100, 600 for
A100, 900 for H100, 1800 for Blackwell, 3600 for Rubin (nvidia.com/en-us/data-center/nvlink), 160
for P100 and 112.5 for RTX A6000 (data sheets).
"""
USUAL = ("V100", "A100", "H100", "Rubin")
"""If the text names no GPU, the first of these with enough links is assumed."""
ALIASES = {"soc": "sys"}
"""The classes that old drivers name differently."""
DIAGONAL = "x"
"""The entry between a GPU and itself, in lower case."""
FORMAT = Format(
    name="nvidia-smi-topo",
    summary="The GPU interconnect of one machine, from the output of `nvidia-smi topo -m`.",
    problems=("gossip_rates",),
    suffixes=(".txt",),
    read="planner.formats.gossip_rates.nvidia_smi_topo:read",
    signature="planner.formats.gossip_rates.nvidia_smi_topo:signature",
    options={
        **OPTIONS,
        "nv": (
            "bandwidth of one NVLink per direction (default: inferred from the GPU name or the "
            "link count; 25 GB/s from V100 to H100, 50 GB/s from B200 on)"
        ),
        **{
            name: f"bandwidth of a {name.upper()} link (default: {rate})"
            for name, rate in RATES.items()
        },
    },
)
_FORM = (
    "Give the output of `nvidia-smi topo -m` unchanged, starting at the line that names the GPUs."
)
_CLASS_FIX = "The classes are X on the diagonal, NV#, PIX, PXB, PHB, NODE and SYS."
_NVLINKS = re.compile(r"nv([0-9]{1,3})")
"""An entry in lower case such as `nv12`, with its number of links."""


def signature(sample: Sample) -> Match:
    """Match a matrix of GPUs with NVIDIA's link classes."""
    return Match.of(format_of_output(sample) == FORMAT.name)


def read(source: Path, options: Options) -> InstanceData:
    """Return the instance data of a matrix of GPUs.

    Raises `InputError` (`import-syntax`, `import-count`) with every error of the file, and
    (`option-value`) for rates that cannot be used.
    """
    from planner.models.base.quantities import RATE

    rates = {name: options.quantity(name, RATE, rate) for name, rate in RATES.items()}
    file = Source(source)
    names, connections = _connections(file)

    nvlink_counts = [links for link_class, links in connections.values() if link_class == "nv"]
    rates["nv"] = _nvlink_rate(file.text, max(nvlink_counts, default=0), options)
    for name in sorted({link_class for link_class, _ in connections.values()} - {"nv"}):
        if name not in options:
            message = f"{name.upper()} counts {RATES[name]}; `{name}` sets another rate."
            note(message, is_warning=False)

    pair_rates = {
        pair: rates[link_class] * links for pair, (link_class, links) in connections.items()
    }
    return machine_instance(source, "nvidia-smi topo -m", names, pair_rates, options)


def _nvlink_rate(text: str, links: int, options: Options) -> float:
    """Return the bytes per second of an NVLink; `links` is the most between any two GPUs."""
    from planner.models.base.quantities import RATE

    # Without NVLinks, the rate is not used, and nothing has to be assumed.
    if "nv" in options or not links:
        return options.quantity("nv", RATE, "25 GB/s")

    named = [
        name for name, model in MODELS.items() if re.search(rf"\b(?:{model.name_pattern})\b", text)
    ]
    if named:
        gpu = named[0]
    else:
        gpu = next((name for name in USUAL if links <= MODELS[name].links), USUAL[-1])
    rate = MODELS[gpu].link_rate

    assumption = f"An NVLink counts {rate:g} GB/s in one direction, as on {gpu}"
    if not named:
        assumption += f", which NV{links} suggests"
        for name, model in MODELS.items():
            if model.links == links and model.link_rate != rate:
                assumption += f"; {name} has {model.link_rate:g}"
        assumption += ". The option `nv` sets another rate"
    note(f"{assumption}.", is_warning=not named)
    return rate * 1e9


def _connections(file: Source) -> tuple[list[str], dict[tuple[str, str], _Connection]]:
    """Return the names of the GPUs, and the connection of each ordered pair."""
    # The text may hold several tables between GPUs; the one with link classes is needed.
    matrices = find_matrices(file.text)
    matrix = only_matrix(file, matrices, "classes")
    if matrix is None:
        refuse_other_tool(file, matrices)  # Raises a more specific error for another tool's output.
        file.stop("import-syntax", "no line names the GPUs", _FORM)

    connections = {}
    for line, name, other, entry in read_entries(file, matrix, _FORM):
        if name == other:
            is_valid = entry.lower() == DIAGONAL
        else:
            connection = _parse_connection(entry)
            is_valid = connection is not None
            if connection is not None:
                connections[name, other] = connection

        if not is_valid:
            message = f"`{entry[:20]}` between `{name}` and `{other}` is not a link class"
            file.add_error("import-syntax", message, _CLASS_FIX, line=line)
    file.stop_if_faulty()
    return matrix.names, connections


def _parse_connection(entry: str) -> _Connection | None:
    """Return what an entry off the diagonal stands for, or `None` if it is invalid."""
    word = entry.lower()
    if match := _NVLINKS.fullmatch(word):
        links = int(match[1])
        return _Connection("nv", links) if links > 0 else None

    link_class = ALIASES.get(word, word)
    return _Connection(link_class, links=1) if link_class in RATES else None
