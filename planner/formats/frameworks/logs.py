"""Step times and crashes in the logs of Megatron-LM, TorchTitan and Trainer."""

import re
from collections.abc import Sequence
from contextlib import suppress
from itertools import pairwise
from statistics import median, median_low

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
_BAR = re.compile(
    r"(?m)(?:^|\r|[\d\]]:) *(?:[Tt]rain(?:ing)?: *)?"
    r"\d+%\|[^|\n]*\| *(\d+)/(\d+) \[(?:(\d+):)?(\d+):(\d+)<"
)
"""Trainer's progress bar; those for loading and tokenising have other titles."""
_OUT_OF_MEMORY = re.compile(
    r"Error: (CUDA|HIP) out of memory|(CUDA|HIP) out of memory\. Tried|_STATUS_ALLOC_FAILED"
    r"|(CUDA|HIP)(\]|( driver)? [Ee]rror): out of memory|cuda runtime error \(2\)"
    r"|(Cuda|HIP) failure (2 )?'out of memory'|Failed to CUDA calloc"
)
"""Of a GPU, from PyTorch, Triton, cuBLAS or NCCL. Host memory and allocator retries are not."""
_CRASH = re.compile(
    r"\b(\w+Error: |NCCL error|CUDA error|Watchdog caught|Segmentation fault|oom.kill)[ -~]{,100}"
)
_RELEVANT = re.compile(
    r"\.\.\. |--- arguments|per iteration|memory|ALLOC_|padded vocab|uilding |Trainer is"
    r"|train_runtime|%\||topoplan trial|CUDA calloc|Error: | error|Watchdog|Segmentation|oom.kill"
)
TRIAL_STEPS = 12
_FEWEST_STEPS = 5
"""In a shorter run, the warm-up reaches into the later half."""
_HEAD_LINES = 10_000
"""Lines of a long log that are all kept, since they may hold its command."""
_SHORTEST_BAR = 20
"""Seconds that a progress bar must span, since it shows no fractions."""
_PAUSE_FACTOR, _PAUSE_SECONDS = 1.25, 2
"""Steps that exceed their usual time by this factor and these seconds include a pause."""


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


def crash(text: str) -> str | None:
    """Return the first error after the last step."""
    patterns = MEGATRON_STEP, TORCHTITAN_STEP, _TRAINER_STEP
    end = max((step.end() for each in patterns for step in each.finditer(text)), default=0)
    return error[0] if (error := _CRASH.search(text, end)) else None


def _after_warm_up(times: Sequence[float], last_step: int, text: str) -> float | None:
    """Return the median of the later half of the step times, if the run was long enough."""
    is_enough = len(times) > 1 and max(len(times), last_step) >= _steps_needed(text)
    return median(times[len(times) // 2 :]) if is_enough else None


def _steps_needed(text: str) -> int:
    return TRIAL_STEPS if crash(text) else _FEWEST_STEPS


def megatron_time(text: str, batch: int | None) -> float | None:
    """Return the seconds per step of Megatron-LM at the full batch, after the warm-up."""
    times = [
        float(time) / (1000 if unit == "ms" else 1)
        for unit, time, size in MEGATRON_STEP.findall(text)
        if batch is None or size in ("", str(batch))
    ]
    last_step = max(map(int, re.findall(r"iteration\s+(\d{1,9})/", text)), default=_FEWEST_STEPS)
    return _after_warm_up(times, last_step, text)


def step_times(text: str, batch: int, sequence: int, gpus: int) -> dict[str, float]:
    """Return the seconds per step after the warm-up, by the export for the program that logs it."""
    tokens = batch * sequence
    # Every rank of TorchTitan logs each step, in tokens per second and GPU.
    rates = {int(step): int(x.replace(",", "")) for step, x in TORCHTITAN_STEP.findall(text)}
    clock = {int(seen): float(seconds) for seen, seconds in _TRAINER_STEP.findall(text)}
    intervals = [(clock[b] - clock[a]) * tokens / (b - a) for a, b in pairwise(sorted(clock))]
    seconds = [tokens / gpus / rates[step] for step in sorted(rates)]
    trainer_steps = max(len(clock), max(clock, default=0) // tokens)
    times = {
        "megatron": megatron_time(text, batch),
        "torchtitan": _after_warm_up(seconds, max(rates, default=0), text),
        "trl": _after_warm_up(intervals, trainer_steps, text) or _bar_time(text),
    }
    return {program: seconds for program, seconds in times.items() if seconds}


def _bar_time(text: str) -> float | None:
    """Return the mean step time over the later half of the progress bar that ran longest.

    Intervals with a pause, as for a checkpoint or an evaluation, are left out. The median of the
    intervals finds them, but is itself too coarse, since the bar shows only whole seconds.
    """
    bars: dict[str, dict[int, int]] = {}
    for step, total, hours, minutes, seconds in _BAR.findall(text):
        elapsed = 3600 * int(hours or 0) + 60 * int(minutes) + int(seconds)
        bars.setdefault(total, {}).setdefault(int(step), elapsed)  # It is redrawn after saving.
    clock = max(bars.values(), key=lambda bar: max(bar.values()), default={0: 0})
    intervals = [(b - a, clock[b] - clock[a]) for a, b in pairwise(sorted(clock))]
    if not (later := intervals[len(clock) // 2 :]) or max(clock) < _steps_needed(text):
        return None
    slowest = _PAUSE_FACTOR * median_low(seconds / steps for steps, seconds in later)
    kept = [(steps, time) for steps, time in later if time <= steps * slowest + _PAUSE_SECONDS]
    span = sum(time for _, time in kept)
    return span / sum(steps for steps, _ in kept) if span >= _SHORTEST_BAR else None


def after_out_of_memory(text: str) -> str | None:
    """Return what follows the last out-of-memory error of a GPU; `None` without one."""
    ends = [error.end() for error in _OUT_OF_MEMORY.finditer(text)]
    return text[ends[-1] :] if ends else None
