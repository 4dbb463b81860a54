"""Flags for dual-batch overlap in vLLM and two-batch overlap in SGLang, on one line.

Both alternate between two halves, so the flags follow the metric `halves_from` and not the plan.
vLLM splits batches of at least the threshold. SGLang has only a switch, which is set if overlap is
faster at every planned size whose half is measured. Where overlap should stay off, the line is
empty. Both reject expert-parallel overlap with their default all-to-all backend, so the line names
one.
"""

# The start of a line for SGLang, and of one for vLLM:
#
#     --enable-two-batch-overlap --moe-a2a-backend deepep ...
#     --enable-dbo --dbo-decode-token-threshold 256 --dbo-prefill-token-threshold 256 ...

import logging
import math
import shlex
from pathlib import Path
from typing import TYPE_CHECKING, cast

from planner.formats.format import Format, Target
from planner.formats.options import Options
from planner.loading.output import write_file
from planner.models.base.errors import CapabilityError
from planner.models.base.quantities import DURATION
from planner.models.base.readable import readable

if TYPE_CHECKING:
    from planner.models.batch_overlap.fields import Fields
    from planner.results.result import Result

FORMAT = Format(
    name="overlap-flags",
    summary=(
        "vLLM or SGLang flags that enable dual-batch overlap at the batch sizes where it is faster."
    ),
    problems=("batch_overlap",),
    suffixes=(".txt",),
    write="planner.formats.batch_overlap.overlap_flags:write",
    options={
        "server": "`vllm` (default) or `sglang`",
        "phase": (
            "the measured phase, for vLLM's thresholds: `decode`, `prefill` or `both` (default); "
            "the other phase stays unsplit"
        ),
        "backend": (
            "the measured all-to-all backend (default: DeepEP); `none` omits the flag, for vLLM "
            "with tensor parallelism only or SGLang with DeepSeek-V4"
        ),
    },
    target=Target(
        program="vLLM, SGLang",
        loaded_in=("vLLM 0.36.0", "SGLang 1.0.2"),
        test="test_server_flags.py::test_vllm_overlaps_from_the_threshold",
        note=(
            "Told of an H100, both accept the flags with the settings that the export prints. "
            "Communication, kernels and CUDA graphs are switched off, so DeepEP's limits were "
            "only read."
        ),
    ),
)

_VLLM_BACKENDS = (
    "deepep_low_latency",
    "deepep_high_throughput",
    "nixl_ep",
    "mooncake_ep",
    "allgather_reducescatter",  # On ROCm only.
    "none",
)
_VLLM_REQUESTS = 1024
_VLLM_TOKENS = 8192
"""vLLM's default limits on a batch on an H100."""
_VLLM_BUFFER_TOKENS = {"deepep_low_latency": 256, "nixl_ep": 256, "mooncake_ep": 256}
"""Its lower limit with the backends whose buffers have a fixed size."""
_QUEUE_DEPTH = 1024
"""DeepEP's default `NVSHMEM_QP_DEPTH`."""
_SGLANG_DECODE_TOKENS = 128
_SGLANG_MAX_DECODE_TOKENS = 1024
"""The default and the largest size of DeepEP's decoding buffers in SGLang."""
_NEVER = 1_000_000_000
"""A threshold that no batch reaches: `--enable-dbo` has no switch for one phase alone."""
_NOTABLE_SLOWDOWN = 1e-3
"""Share by which the server must be slower than the plan for a warning."""

log = logging.getLogger(__name__)


def write(result: "Result", instance: "Fields", path: Path, options: Options) -> list[Path]:
    """Write the flags; raises `CapabilityError` where the result does not decide them."""
    server = options.choice("server", ("vllm", "sglang"), "vllm")
    phase = options.choice("phase", ("decode", "prefill", "both"), "both")

    # These are the batch sizes, in tokens and rising, for whose halves the times are known too.
    halvable_sizes = [batch for batch in instance.batches if instance.halves(batch)]
    if instance.estimate or not halvable_sizes or not result.metrics:
        raise CapabilityError("flags need a plan from measured times of a batch and of its half")
    if len(instance.resources) > 2:  # The servers have only compute and communication.
        log.warning("The servers overlap communication only: put all kernels on one resource.")
    if not instance.slowdown:
        log.warning("Without `slowdown` the threshold is underestimated.")

    # The batch size from which two alternating halves are always faster than the unsplit batch.
    threshold = cast("int | None", result.metrics["halves_from"])
    flags = []
    if threshold is None:
        log.warning("No flags: dual-batch overlap is not faster at %s tokens.", halvable_sizes[-1])
    elif server == "vllm":
        flags = _vllm_flags(threshold, max(instance.batches), phase, options)
    elif threshold == halvable_sizes[0]:
        # SGLang has no threshold, so overlap must be faster from the smallest size on.
        flags = _sglang_flags(max(instance.batches), phase, options)
    else:
        log.warning(
            "No flags: dual-batch overlap is faster only from %s tokens; set `batch` to your "
            "sizes.",
            threshold,
        )

    # The plan may use a split or an order that the servers cannot run. So compare its mean time per
    # layer, `result.value`, with that under these flags; a threshold of `None` splits no batch.
    server_period = instance.server_period(threshold if flags else None)
    if result.value is not None and server_period > result.value * (1 + _NOTABLE_SLOWDOWN):
        message = "The server will take %s per layer, not the planned %s."
        log.warning(message, readable(server_period, DURATION), readable(result.value, DURATION))

    return write_file(path, " ".join(flags) + "\n")


def _vllm_flags(threshold: int, largest: int, measured_phase: str, options: Options) -> list[str]:
    flags = ["--enable-dbo"]
    for phase in ("decode", "prefill"):
        tokens = threshold if measured_phase in (phase, "both") else _NEVER
        flags.append(f"--dbo-{phase}-token-threshold {tokens}")

    default = "deepep_low_latency" if measured_phase == "decode" else "deepep_high_throughput"
    backend = options.choice("backend", _VLLM_BACKENDS, default)

    # The scheduler must admit the planned batches, or they never reach the threshold.
    if largest > _VLLM_BUFFER_TOKENS.get(backend, _VLLM_TOKENS):
        flags.append(f"--max-num-batched-tokens {largest}")
    if measured_phase == "decode" and largest > _VLLM_REQUESTS:
        flags.append(f"--max-num-seqs {largest}")

    if backend == "none":
        log.warning("These flags need `--tensor-parallel-size` above 1 and no other parallelism.")
        return flags
    log.warning("These flags need `--enable-expert-parallel` and `--data-parallel-size` above 1.")
    flags.append(_backend_flag("--all2all-backend", backend, options))

    queue_depth = 2 * (largest + 1)
    if backend == "deepep_low_latency" and queue_depth > _QUEUE_DEPTH:
        log.warning("Set `NVSHMEM_QP_DEPTH=%d` for DeepEP's buffers.", queue_depth)
    if backend == "deepep_high_throughput" and measured_phase != "prefill":
        log.warning("With `%s`, vLLM turns CUDA graphs off, also for decoding.", backend)
    return flags


def _sglang_flags(largest: int, measured_phase: str, options: Options) -> list[str]:
    flags = ["--enable-two-batch-overlap"]
    backend = options.text("backend", "deepep")
    if backend == "none":
        log.warning(
            "Without `--moe-a2a-backend`, SGLang overlaps only the prefill of DeepSeek-V4, and "
            "needs `--attn-dp-size` above 1."
        )
        return flags

    log.warning("SGLang overlaps only MoE layers of the DeepSeek, Qwen3 and MiMo-V2 families.")
    flags.append(_backend_flag("--moe-a2a-backend", backend, options))
    if backend != "deepep":
        return flags

    # The buffers hold a whole batch, because a step runs unsplit if any rank cannot split its own.
    tokens = _SGLANG_DECODE_TOKENS
    if measured_phase != "prefill" and tokens < largest <= _SGLANG_MAX_DECODE_TOKENS:
        tokens = 2 ** math.ceil(math.log2(largest))
        variable = "SGLANG_DEEPEP_NUM_MAX_DISPATCH_TOKENS_PER_RANK"
        log.warning("Set `%s=%d` for DeepEP's buffers.", variable, tokens)
    log.warning(
        "The runner is for BF16 and FP8 experts. Limit `--max-running-requests` to %d times the "
        "number of GPUs.",
        tokens,
    )
    return [*flags, "--moe-runner-backend deep_gemm", f"--cuda-graph-max-bs-decode {tokens}"]


def _backend_flag(flag: str, backend: str, options: Options) -> str:
    if "backend" not in options:
        log.warning("`%s %s` is assumed; the option `backend` changes it.", flag, backend)
    return shlex.join([flag, backend])
