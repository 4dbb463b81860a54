"""Output of `amd-smi topology` and `rocm-smi --showtopo`: the GPU interconnect of one machine.

Every GPU becomes a worker, and two with a direct link may exchange at its rate. For XGMI this is
the rate that the driver reports, or else that of a single link:
[50 GB/s](https://rocm.docs.amd.com/en/latest/conceptual/gpu-arch/mi250.html) in one direction, as
on MI250 (25 GT/s over 16 lanes); MI300X has 64 GB/s. PCIe counts 24 GB/s, as RCCL takes it for 16
lanes of the fourth generation (src/graph/topo.cc). The slower direction of a pair counts.

On MI250X some pairs are joined only through other GPUs (weight 30 or 45, bandwidth `0-0`). They get
no edge, unless the GPUs between them are not listed: then the rate is divided by the number of
hops. `rocm-smi` shows double and quadruple links only with `--showtopo --shownodesbw`.
"""

# The text of `rocm-smi` has tables such as this one:
#
#            GPU0   GPU1   GPU2
#     GPU0   0      XGMI   PCIE
#     GPU1   XGMI   0      PCIE
#     GPU2   PCIE   PCIE   0

from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.accounting import note
from planner.formats.format import Format
from planner.formats.gossip_rates.gpus.network import OPTIONS, machine_instance
from planner.formats.gossip_rates.gpus.tools import format_of_output
from planner.formats.options import Options
from planner.formats.sample import Match, Sample
from planner.formats.source import Source
from planner.formats.yaml_writer import InstanceData

if TYPE_CHECKING:
    from planner.formats.gossip_rates.gpus.amd import Machine

XGMI, PCIE = "50 GB/s", "24 GB/s"
FORMAT = Format(
    name="amd-smi-topo",
    summary="The GPU interconnect of one machine, from the output of `amd-smi topology`.",
    problems=("gossip_rates",),
    suffixes=(".txt", ".json", ".csv"),
    read="planner.formats.gossip_rates.amd_smi_topo:read",
    signature="planner.formats.gossip_rates.amd_smi_topo:signature",
    options={
        **OPTIONS,
        "xgmi": f"bandwidth of one XGMI link per direction (default: from the output, else {XGMI})",
        "pcie": f"bandwidth between two GPUs connected by PCIe (default: {PCIE})",
    },
)

_MAX_LISTED = 8
"""Pairs that one note names."""
_Pairs = set[tuple[str, str]]


def signature(sample: Sample) -> Match:
    """Match the link types that `amd-smi topology` prints."""
    return Match.of(format_of_output(sample) == FORMAT.name)


def read(source: Path, options: Options) -> InstanceData:
    """Return the instance data of a machine with AMD GPUs.

    Raises `InputError` (`import-syntax`, `import-count`) with every error of the file, and
    (`option-value`) for rates that cannot be used.
    """
    from planner.formats.gossip_rates.gpus.amd import read_machine
    from planner.models.base.quantities import RATE

    xgmi_rate = options.quantity("xgmi", RATE, XGMI)
    pcie_rate = options.quantity("pcie", RATE, PCIE)
    machine = read_machine(Source(source))
    component = _direct_components(machine)

    rates: dict[tuple[str, str], float] = {}  # Bytes per second, by ordered pair of GPUs.
    unknown, via_listed, via_unlisted = set(), set(), set()
    uses_xgmi_rate = False
    for pair, link_type in machine.link_types.items():
        if link_type == "PCIE":
            rates[pair] = pcie_rate
            continue
        if link_type != "XGMI":
            unknown.add(pair)
            continue

        one, other = pair
        hops = machine.hops(one, other)  # XGMI links on the way; 1 for a direct link.
        reported = machine.bandwidths.get(pair)
        if hops > 1 and component[one] == component[other]:
            via_listed.add(pair)
        elif hops > 1:
            via_unlisted.add(pair)
            rates[pair] = xgmi_rate / hops
            uses_xgmi_rate = True
        elif reported is None:
            rates[pair] = xgmi_rate
            uses_xgmi_rate = True
        elif "xgmi" in options:
            # The option replaces the rate of one link, but parallel links still count.
            rates[pair] = xgmi_rate * reported.all_links / reported.one_link
        else:
            rates[pair] = reported.all_links * 1e6  # The driver reports MB/s.

    if uses_xgmi_rate and "xgmi" not in options:
        note(f"An XGMI link counts {XGMI} in one direction; the option `xgmi` sets another.")
    if "PCIE" in machine.link_types.values() and "pcie" not in options:
        note(f"PCIe counts {PCIE}; the option `pcie` sets another rate.", is_warning=False)
    _note_gaps(machine, unknown, via_listed, via_unlisted)
    return machine_instance(source, machine.tool, machine.names, rates, options)


def _note_gaps(
    machine: "Machine", unknown: _Pairs, via_listed: _Pairs, via_unlisted: _Pairs
) -> None:
    """Name the pairs without a direct link, and what the output does not say."""
    for pairs, message in (
        (unknown, "Links of an unknown type are left out"),
        (via_listed, "Pairs that XGMI joins only through other GPUs are left out"),
        (
            via_unlisted,
            "Pairs joined through unlisted GPUs get a link's rate divided by their hops",
        ),
    ):
        if pairs:
            note(f"{message}: {_listed(pairs)}.")

    if via_listed and not machine.bandwidths:
        note("Parallel links count as one; `rocm-smi --showtopo --shownodesbw` shows them.")

    # Hops are inferred from the bandwidths or from the table of `weights`, which grow with the
    # hops. With only two GPUs, no listed GPU can lie between them.
    has_fabric = len(machine.names) > 2 and "XGMI" in machine.link_types.values()
    if has_fabric and not machine.weights and not machine.bandwidths:
        note("Without the table of weights, every XGMI pair is assumed to be a direct link.")


def _direct_components(machine: "Machine") -> dict[str, str]:
    """Return a label per GPU, the same for all that a path of direct XGMI links connects."""
    label = {name: name for name in machine.names}
    for (one, other), link_type in machine.link_types.items():
        if link_type == "XGMI" and label[one] != label[other] and machine.hops(one, other) == 1:
            merged = [name for name in label if label[name] == label[other]]
            label.update(dict.fromkeys(merged, label[one]))
    return label


def _listed(pairs: _Pairs) -> str:
    names = sorted({" - ".join(sorted(pair)) for pair in pairs})
    text = ", ".join(names[:_MAX_LISTED])
    if len(names) > _MAX_LISTED:
        text += f" and {len(names) - _MAX_LISTED} more"
    return text
