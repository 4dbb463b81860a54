"""Step times and out-of-memory errors in the logs of Megatron-LM, TorchTitan and Trainer."""

import re
from collections.abc import Sequence
from contextlib import suppress
from itertools import pairwise
from statistics import median

from planner.formats.source import Source
from planner.loading.documents.text import TextError, decode
from planner.models.base.errors import InputError

MEGATRON_STEP = re.compile(
    r"elapsed time per iteration (?!\(ms\):\s*\d+\Z)"  # A killed job may end within the number.
    r"\((m?s)\):\s*(\d+\.?\d*)(?:.*?batch size:\s*(\d+))?"
)
TORCHTITAN_STEP = re.compile(r"step:\s*(\d+)\s.{,200}?tps:\s*([1-9][\d,]*)\s+\S*tflops")
_TRAINER_STEP = re.compile(
    r"'num_input_tokens_seen': '?(\d+)'?, 'train_runtime': '?(\d+\.?\d*)[',]"
)
_BAR = re.compile(r"(?m)(?:^|\r|[\d\]]:) *\d+%\|[^|\n]*\| *(\d+)/(\d+) \[(?:(\d+):)?(\d+):(\d+)<")
"""Trainer's progress bar; those for loading and tokenising have a title."""
_OUT_OF_MEMORY = re.compile(
    r"Error: (CUDA|HIP) out of memory|(CUDA|HIP) [Ee]rror: (out of memory|\w+_ALLOC_FAILED)"
    r"|(Cuda|HIP) failure (2 )?'out of memory'"
)
"""Of a GPU, from PyTorch, cuBLAS or NCCL. A host's memory and allocator retries do not count."""
_RELEVANT = re.compile(
    r"\.\.\. |--- arguments|per iteration|memory|ALLOC_|padded vocab|uilding |Trainer is"
    r"|train_runtime|%\||topoplan trial"
)
_HEAD_LINES = 10_000
"""Lines of a long log that are all kept, since they may hold its command."""
_SHORTEST_BAR = 20
"""Seconds that a progress bar must span, since it shows no fractions."""


class Log(Source):
    """A file that may be a log, which is read at any size and despite torn characters."""

    def _content(self) -> bytes:
        with suppress(InputError, TextError):
            return decode(super()._content()).encode()
        self.findings.clear()
        with self.path.open(encoding="utf-8", errors="replace", newline="\n") as file:
            text = "".join(
                line if number < _HEAD_LINES or _RELEVANT.search(line) else "\n"
                for number, line in enumerate(file)
            )
        return text.encode() if _RELEVANT.search(text) else super()._content()


def last_run(text: str) -> slice:
    """Return the last run with steps, in a log to which Megatron-LM was started several times."""
    last_step = max((step.start() for step in MEGATRON_STEP.finditer(text)), default=len(text))
    headers = [header.start() for header in re.finditer("--- arguments ---", text)]
    start = max((at for at in headers if at < last_step), default=0)
    return slice(start, next((at for at in headers[1:] if at > last_step), None))


def after_warm_up(times: Sequence[float]) -> float | None:
    """Return the median of the later half of the step times, if there is more than one."""
    return median(times[len(times) // 2 :]) if len(times) > 1 else None


def megatron_times(text: str, batch: int | None) -> list[float]:
    """Return the seconds of Megatron-LM's steps at the full batch."""
    return [
        float(time) / (1000 if unit == "ms" else 1)
        for unit, time, size in MEGATRON_STEP.findall(text)
        if batch is None or size in ("", str(batch))
    ]


def step_times(text: str, batch: int, sequence: int, gpus: int) -> dict[str, float]:
    """Return the seconds per step after the warm-up, by the export for the program that logs it."""
    tokens = batch * sequence
    # Every rank of TorchTitan logs each step, in tokens per second and GPU.
    rates = {int(step): int(x.replace(",", "")) for step, x in TORCHTITAN_STEP.findall(text)}
    clock = {int(seen): float(seconds) for seen, seconds in _TRAINER_STEP.findall(text)}
    intervals = [(clock[b] - clock[a]) * tokens / (b - a) for a, b in pairwise(sorted(clock))]
    times = {
        "megatron": after_warm_up(megatron_times(text, batch)),
        "torchtitan": after_warm_up([tokens / gpus / rates[step] for step in sorted(rates)]),
        "trl": after_warm_up(intervals) or _bar_time(text),
    }
    return {program: seconds for program, seconds in times.items() if seconds}


def _bar_time(text: str) -> float | None:
    """Return the mean step time over the later half of the progress bar that ran longest."""
    bars: dict[str, dict[int, int]] = {}
    for step, total, hours, minutes, seconds in _BAR.findall(text):
        elapsed = 3600 * int(hours or 0) + 60 * int(minutes) + int(seconds)
        bars.setdefault(total, {}).setdefault(int(step), elapsed)  # It is redrawn after saving.
    clock = max(bars.values(), key=lambda bar: max(bar.values()), default={0: 0})
    middle, last = sorted(clock)[len(clock) // 2], max(clock)
    span = clock[last] - clock[middle]
    return span / (last - middle) if span >= _SHORTEST_BAR else None


def after_out_of_memory(text: str) -> str | None:
    """Return what follows the last out-of-memory error of a GPU; `None` without one."""
    ends = [error.end() for error in _OUT_OF_MEMORY.finditer(text)]
    return text[ends[-1] :] if ends else None
