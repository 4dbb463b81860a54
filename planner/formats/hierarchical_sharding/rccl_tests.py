"""Output of rccl-tests, which prints the same tables as nccl-tests."""

from planner.formats.format import Format
from planner.formats.hierarchical_sharding import nccl_tests
from planner.formats.sample import Match, Sample

FORMAT = Format(
    name="rccl-tests",
    summary="rccl-tests output from AMD machines, read in the same way as that of nccl-tests.",
    problems=nccl_tests.FORMAT.problems,
    suffixes=nccl_tests.FORMAT.suffixes,
    read=nccl_tests.FORMAT.read,
    signature="planner.formats.hierarchical_sharding.rccl_tests:signature",
    required=nccl_tests.FORMAT.required,
    options=nccl_tests.FORMAT.options,
)


def signature(sample: Sample) -> Match:
    """Match the tables of nccl-tests in a text that mentions RCCL."""
    return Match.of(nccl_tests.tool_of(sample) == FORMAT.name)
