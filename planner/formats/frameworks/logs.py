"""Step times and crashes in the logs of Megatron-LM, TorchTitan and Hugging Face's Trainer.

These are abridged lines of Megatron-LM, of TorchTitan, and of Trainer's log and progress bar:

    iteration 10/ 20 | elapsed time per iteration (ms): 1520.3 | global batch size: 64 |
    step: 10  loss: 8.1  tps: 5,400  tflops: 310.2
    {'loss': 1.9, 'num_input_tokens_seen': 655360, 'train_runtime': 41.7}
     50%|#####     | 10/20 [00:41<00:41,  4.17s/it]

The first steps of a run are slow, so only the later half counts towards the step time.
"""

import re
from collections.abc import Sequence
from itertools import pairwise
from statistics import median, median_low
from typing import NamedTuple

from planner.formats.source import Source
from planner.loading.documents.text import TextError, decode
from planner.models.base.errors import InputError

MEGATRON_STEP = re.compile(
    # A killed job may end within the number, so a number at the very end of the text is skipped.
    r"elapsed time per iteration (?!\(ms\):\s*\d+\Z)"
    r"\((m?s)\):\s*(\d+\.?\d*)(?:.*?batch size:\s*(\d+))?"
)
"""Groups: the unit, the time of a step, and the global batch size if the line has it."""
TORCHTITAN_STEP = re.compile(r"step:\s*(\d+)\s.{,200}?tps:\s*([1-9][\d,]*)\s+\S*tflops")
"""Groups: the step, and the tokens per second and GPU."""
_TRAINER_STEP = re.compile(
    r"'num_input_tokens_seen': '?(\d+)'?, 'train_runtime': '?(\d+\.?\d*)[',]"
)
"""Groups: the tokens and the seconds since the start of the run."""
_BAR = re.compile(
    r"(?m)(?:^|\r|[\d\]]:) *(?:[Tt]rain(?:ing)?: *)?"
    r"\d+%\|[^|\n]*\| *(\d+)/(\d+) \[(?:(\d+):)?(\d+):(\d+)<"
)
"""Trainer's progress bar, at the start of a line or after a rank prefix such as `[rank0]:`. It has
no title or `Training:`, unlike the bars for loading and tokenising. Groups: the step, the total
steps, and the elapsed hours, minutes and seconds."""

# torch.OutOfMemoryError: CUDA out of memory. Tried to allocate 2.00 GiB
_OUT_OF_MEMORY = re.compile(
    r"Error: (CUDA|HIP) out of memory|(CUDA|HIP) out of memory\. Tried|_STATUS_ALLOC_FAILED"
    r"|(CUDA|HIP)(\]|( driver)? [Ee]rror): out of memory|cuda runtime error \(2\)"
    r"|(Cuda|HIP) failure (2 )?'out of memory'|Failed to CUDA calloc"
)
"""The errors of PyTorch, Triton, cuBLAS and NCCL for a full GPU. Messages about host memory and
about retries of the allocator do not match."""
# An error with up to 100 further characters: `RuntimeError: NCCL communicator was aborted`.
_CRASH = re.compile(
    r"\b(\w+Error: |NCCL error|CUDA error|Watchdog caught|Segmentation fault|oom.kill)[ -~]{,100}"
)
_RELEVANT = re.compile(
    r"\.\.\. |--- arguments|per iteration|memory|ALLOC_|padded vocab|uilding |Trainer is"
    r"|train_runtime|%\||topoplan trial|CUDA calloc|Error: | error|Watchdog|Segmentation|oom.kill"
)
"""Matches the lines that the readers of logs need: arguments, steps, memory and errors. An example
is Megatron-LM's argument line `micro_batch_size ........ 2`."""

TRIAL_STEPS = 12
"""The steps of a trial run, a short job that topoplan exports so that a plan can be measured."""
_FEWEST_STEPS = 5
"""In a shorter run, the warm-up reaches into the later half."""
_HEAD_LINES = 10_000
"""Lines of a long log that are all kept, since they may hold its command."""
_SHORTEST_BAR = 20
"""Seconds that a progress bar must span, since it shows no fractions."""

# Tuning values: how much longer than usual some steps may take without counting as paused.
_PAUSE_FACTOR = 1.25
_PAUSE_SECONDS = 2


class _Interval(NamedTuple):
    """The progress between two consecutive states of a progress bar."""

    steps: int
    seconds: int

    def has_pause(self, usual_step_seconds: float) -> bool:
        longest_step_seconds = _PAUSE_FACTOR * usual_step_seconds
        return self.seconds > self.steps * longest_step_seconds + _PAUSE_SECONDS


class Log(Source):
    """A file that may be a log. Unlike other files, it may have any size and invalid bytes."""

    def _content(self) -> bytes:
        try:
            return decode(super()._content()).encode()
        except (InputError, TextError):  # The file is too large, or is no valid text.
            self.findings.clear()

        # Read it leniently, and blank the irrelevant lines, which keeps the line numbers.
        with self.path.open(encoding="utf-8", errors="replace", newline="\n") as file:
            text = "".join(
                line if number < _HEAD_LINES or _RELEVANT.search(line) else "\n"
                for number, line in enumerate(file)
            )
        if _RELEVANT.search(text):
            return text.encode()
        return super()._content()  # It is no log, so it gets the usual error.


def last_run(text: str) -> slice:
    """Return the slice of a log that holds the last run of Megatron-LM that made steps.

    A restarted job appends to its log. Each run starts with a header that lists its arguments.
    """
    last_step_at = max((step.start() for step in MEGATRON_STEP.finditer(text)), default=len(text))
    headers_at = [header.start() for header in re.finditer("--- arguments ---", text)]
    restarts_at = headers_at[1:]
    start = max((at for at in headers_at if at < last_step_at), default=0)
    end = next((at for at in restarts_at if at > last_step_at), None)
    return slice(start, end)


def crash(text: str) -> str | None:
    """Return the first error after the last step."""
    patterns = MEGATRON_STEP, TORCHTITAN_STEP, _TRAINER_STEP
    step_ends = (step.end() for pattern in patterns for step in pattern.finditer(text))
    error = _CRASH.search(text, max(step_ends, default=0))
    return error[0] if error else None


def after_out_of_memory(text: str) -> str | None:
    """Return what follows the last out-of-memory error of a GPU; `None` without one."""
    ends = [error.end() for error in _OUT_OF_MEMORY.finditer(text)]
    return text[ends[-1] :] if ends else None


def step_times(text: str, batch: int, sequence: int, gpus: int) -> dict[str, float]:
    """Return the seconds per step after the warm-up, for each program that has steps in the log.

    The keys are the names of the programs' exports; `trl` stands for Trainer. `batch` is the global
    batch size, and `sequence` the tokens per sample.
    """
    step_tokens = batch * sequence
    times = {
        "megatron": megatron_time(text, batch),
        "torchtitan": _torchtitan_time(text, step_tokens, gpus),
        "trl": _trainer_time(text, step_tokens) or _bar_time(text),
    }
    return {program: seconds for program, seconds in times.items() if seconds}


def megatron_time(text: str, batch: int | None) -> float | None:
    """Return the seconds per step of Megatron-LM at the full batch, after the warm-up."""
    times = []
    for unit, time, logged_batch in MEGATRON_STEP.findall(text):
        # While Megatron-LM ramps the batch size up, its steps have smaller batches.
        if batch is None or logged_batch in ("", str(batch)):
            times.append(float(time) / 1000 if unit == "ms" else float(time))

    # Step numbers are logged as `iteration 10/ 20`. A log without any counts as long enough.
    step_numbers = map(int, re.findall(r"iteration\s+(\d{1,9})/", text))
    return _after_warm_up(times, max(step_numbers, default=_FEWEST_STEPS), text)


def _torchtitan_time(text: str, step_tokens: int, gpus: int) -> float | None:
    # Every rank logs each step, so keep one rate per step.
    rates = {int(step): int(rate.replace(",", "")) for step, rate in TORCHTITAN_STEP.findall(text)}
    times = [step_tokens / gpus / rates[step] for step in sorted(rates)]
    return _after_warm_up(times, max(rates, default=0), text)


def _trainer_time(text: str, step_tokens: int) -> float | None:
    """Return the seconds for a step's tokens, from Trainer's running totals of tokens and time."""
    seconds_at = {int(tokens): float(seconds) for tokens, seconds in _TRAINER_STEP.findall(text)}
    times = [
        (seconds_at[end] - seconds_at[start]) * step_tokens / (end - start)
        for start, end in pairwise(sorted(seconds_at))
    ]

    # Every line stands for at least one step, even if its samples are shorter than the sequence.
    total_tokens = max(seconds_at, default=0)
    steps = max(len(seconds_at), total_tokens // step_tokens)
    return _after_warm_up(times, steps, text)


def _after_warm_up(times: Sequence[float], last_step: int, text: str) -> float | None:
    """Return the median of the later half of the step times, if the run was long enough.

    `last_step` is the number of steps that the run reached, and `text` its log.
    """
    steps = max(len(times), last_step)  # A program may log only every n-th step.
    if len(times) <= 1 or steps < _steps_needed(text):
        return None
    return median(times[len(times) // 2 :])


def _steps_needed(text: str) -> int:
    """Return the steps that a run needs to count; after a crash, those of a whole trial."""
    return TRIAL_STEPS if crash(text) else _FEWEST_STEPS


def _bar_time(text: str) -> float | None:
    """Return the mean step time over the later half of the progress bar that ran longest.

    Intervals with a pause, as for a checkpoint or an evaluation, are left out. The median of the
    intervals finds them, but is itself too coarse, since the bar shows only whole seconds.
    """
    seconds_at = _longest_bar(text)
    intervals = [
        _Interval(steps=end - start, seconds=seconds_at[end] - seconds_at[start])
        for start, end in pairwise(sorted(seconds_at))
    ]
    later = intervals[len(seconds_at) // 2 :]
    if not later or max(seconds_at) < _steps_needed(text):
        return None

    usual_step_seconds = median_low(interval.seconds / interval.steps for interval in later)
    unpaused = [interval for interval in later if not interval.has_pause(usual_step_seconds)]

    total_seconds = sum(each.seconds for each in unpaused)
    if total_seconds < _SHORTEST_BAR:
        return None
    return total_seconds / sum(each.steps for each in unpaused)


def _longest_bar(text: str) -> dict[int, int]:
    """Return the elapsed seconds at each step of the progress bar that ran longest.

    Bars, such as those for training and for evaluation, are told apart by their total steps.
    """
    bars_by_total: dict[str, dict[int, int]] = {}
    for step, total_steps, hours, minutes, seconds in _BAR.findall(text):
        elapsed = 3600 * int(hours or 0) + 60 * int(minutes) + int(seconds)
        bar = bars_by_total.setdefault(total_steps, {})
        bar.setdefault(int(step), elapsed)  # Keep the first time: a step is redrawn after saving.
    return max(bars_by_total.values(), key=lambda bar: max(bar.values()), default={0: 0})
