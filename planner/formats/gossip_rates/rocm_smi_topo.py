"""Output of `rocm-smi --showtopo`, read like that of `amd-smi topology`."""

from planner.formats.format import Format
from planner.formats.gossip_rates import amd_smi_topo
from planner.formats.gossip_rates.gpus.tools import format_of_output
from planner.formats.sample import Match, Sample

FORMAT = Format(
    name="rocm-smi-topo",
    summary="The GPU interconnect of one machine, from the output of `rocm-smi --showtopo`.",
    problems=amd_smi_topo.FORMAT.problems,
    suffixes=amd_smi_topo.FORMAT.suffixes,
    read=amd_smi_topo.FORMAT.read,
    signature="planner.formats.gossip_rates.rocm_smi_topo:signature",
    options=amd_smi_topo.FORMAT.options,
)


def signature(sample: Sample) -> Match:
    """Match the link types that `rocm-smi --showtopo` prints."""
    return Match.of(format_of_output(sample) == FORMAT.name)
