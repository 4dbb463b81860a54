"""What a log measured of a plan, after a check that it belongs to that job and that layout."""

import logging
import math
import re
from collections.abc import Iterator
from pathlib import Path

from planner.formats.frameworks import logs
from planner.formats.frameworks.configuration import Supplied
from planner.formats.frameworks.launch.ranks import Launch
from planner.formats.frameworks.megatron import read as megatron
from planner.models.base.errors import InputError
from planner.models.heterogeneous_training.plan import chunk_layers

Comparison = tuple[str, object, object]
"""A name, its value in the log, and its value in the plan."""
_SIZE_TOLERANCE = 0.3
"""Tied embeddings may be counted twice."""

log = logging.getLogger(__name__)


def logged_time(path: Path, launch: Launch, program: str, identity: str) -> float | None:
    """Return the seconds per step: infinite if a GPU ran out of memory, `None` without steps."""
    source, layout = logs.Log(path), launch.costs.layouts[0]
    text = source.text[logs.last_run(source.text)]
    gpus = sum(each.stage_gpus for each in launch.costs.layouts)
    sizes = layout.global_batch, launch.sequence or 0, gpus
    marks = set(re.findall(r"topoplan trial ([0-9a-f]{12})", source.text))
    facts: list[Comparison] = [("the trial", mark, identity) for mark in sorted(marks)]
    facts += _stated_sizes(text, launch)
    if re.search(r"--micro-batch-size|micro_batch_size\s+\.{3}", text):
        try:
            facts += _megatron_arguments(path, launch, gpus)
        except InputError:
            if not marks:  # A trial that crashed may have printed only some of its arguments.
                raise
    times = logs.step_times(text, *sizes)
    others = [("the program", name, program) for name in times if program not in times]
    if wrong := [f"{name} is {x}, not {own}" for name, x, own in facts + others if x != own]:
        message = f"this is the log of another job or layout: {'; '.join(wrong)}"
        source.stop("log-mismatch", message, "Give it with the trial or result that it ran.")
    rest = logs.after_out_of_memory(text)
    is_out_of_memory = rest is not None and not logs.step_times(rest, *sizes)
    if not is_out_of_memory and (error := logs.crash(text)):
        log.warning("%s shows a crash: %s", path, error)
    if not marks and len(facts) < 2 and (times or is_out_of_memory):
        log.warning("%s does not state its layout; it is taken to be the plan's.", path)
    return math.inf if is_out_of_memory else times.get(program)


def _stated_sizes(text: str, launch: Launch) -> Iterator[Comparison]:
    """Yield what TorchTitan and Trainer state as they start, and Megatron-LM's largest batch."""
    layout, sequence = launch.costs.layouts[0], launch.sequence or 0
    in_flight = layout.micro_batch * (layout.micro_batches if layout.pipeline > 1 else 1)
    patterns = {
        "the batch": (
            r"(?:global batch size:?|& accumulation\) =) +(\d+)(?: \||, |\n)",
            launch.batch,
        ),
        "the micro-batch": (r"batch size per device = (\d+)\n", layout.micro_batch),
        "the sequence": (r"(?:context|sequence) length (\d+), total steps", sequence),
        "the number of tokens per step": (r" (\d+) tokens per train step", launch.batch * sequence),
        "the number of tokens per rank": (r" (\d+) tokens per DP rank", in_flight * sequence),
    }
    for name, (pattern, planned) in patterns.items():
        if values := re.findall(pattern, text):
            yield name, max(map(int, values)), planned
    if launch.model and (size := re.search(r"size: (\d[\d,]*) total parameters", text)):
        logged, planned = int(size[1].replace(",", "")), launch.model.parameters
        if not math.isclose(logged, planned, rel_tol=_SIZE_TOLERANCE):
            yield "the number of parameters", logged, planned
    if mesh := re.search(
        r"pp=(\d+), dp_replicate=(\d+), dp_shard=(\d+), cp=(\d+), tp=(\d+),", text
    ):
        pipeline, copies, shards, context, tensor = map(int, mesh.groups())
        degrees = layout.tensor, layout.pipeline, layout.context, layout.data
        yield "(TP, PP, CP, DP)", (tensor, pipeline, context, copies * shards), degrees


def _megatron_arguments(path: Path, launch: Launch, gpus: int) -> Iterator[Comparison]:
    found, layout = megatron.read(path, Supplied()), launch.costs.layouts[0]
    for name in ("layers", "hidden", "heads", "experts"):
        yield f"`model.{name}`", getattr(found.model, name), getattr(launch.model, name)
    names = ["tensor", "pipeline", "context", "expert", "micro_batch"]
    names += ["sharding"] if layout.replicas > 1 else []
    names += [] if layout.recipe.recompute_modules else ["recompute"]
    for name in names:
        yield f"`{name}`", getattr(found.layout, name), getattr(layout, name)
    yield "the division of the layers", list(found.chunks or ()), chunk_layers(launch.plan)
    yield "the number of GPUs", found.gpus or gpus, gpus
    yield "`global_batch`", found.job.get("global_batch", launch.batch), launch.batch
    yield "`sequence`", found.job["sequence"], launch.sequence
    yield "`precision`", found.job["precision"], layout.recipe.precision
