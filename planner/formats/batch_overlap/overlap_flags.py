"""Flags for dual-batch overlap in vLLM and two-batch overlap in SGLang, on one line.

Both run two halves in turns, so the flags follow the metric `halves_from` and not the plan.
vLLM splits batches of at least the threshold. SGLang has only a switch, which is set if halves
win at every planned size that has them. Where overlap is to stay off, the line is empty.
"""

import logging
from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format
from planner.formats.options import Options
from planner.loading.output import write_file
from planner.models.base.errors import CapabilityError

if TYPE_CHECKING:
    from planner.models.batch_overlap.fields import Fields
    from planner.results.result import Result

FORMAT = Format(
    name="overlap-flags",
    summary="Flags that let vLLM or SGLang split the batches for which that pays.",
    problems=("batch_overlap",),
    suffixes=(".txt",),
    write="planner.formats.batch_overlap.overlap_flags:write",
    options={
        "server": "`vllm` (default) or `sglang`.",
        "phase": "What was measured, for vLLM's thresholds: `decode`, `prefill`, `both` (default).",
    },
)

log = logging.getLogger(__name__)


def write(result: "Result", instance: "Fields", path: Path, options: Options) -> list[Path]:
    """Write the flags; raises `CapabilityError` where the result does not decide them."""
    server = options.choice("server", ("vllm", "sglang"), "vllm")
    phase = options.choice("phase", ("decode", "prefill", "both"), "both")
    sizes = [batch for batch in instance.batches if instance.halves(batch)]
    if instance.estimate or not sizes or not result.metrics:
        raise CapabilityError("flags need a plan from measured times of a batch and of its half")
    if len(instance.resources) > 2:
        log.warning("The servers overlap communication only: put all kernels on one resource.")
    if not instance.slowdown:
        log.warning("Without `slowdown` halves seem to win earlier than they do.")
    least, flags = result.metrics["halves_from"], []
    if least is None:
        log.warning("No flags: halves do not win at %s tokens.", sizes[-1])
    elif server == "vllm":
        phases = ("decode", "prefill") if phase == "both" else (phase,)
        flags = ["--enable-dbo", *(f"--dbo-{each}-token-threshold {least}" for each in phases)]
    elif least == sizes[0]:
        flags = ["--enable-two-batch-overlap"]
    else:
        log.warning("No flags: halves win only from %s tokens; set `batch` to your sizes.", least)
    return write_file(path, " ".join(flags) + "\n")
