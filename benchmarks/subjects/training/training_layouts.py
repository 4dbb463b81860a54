"""The search for the layout of a model: time to the first plan, verified gap, and CPU time.

Jobs have sequences of 4,096 tokens unless stated, and four sequences and one NDR NIC per GPU. The
last two rows are made-up sites whose clusters share only Ethernet. Each job is solved without
interleaving, and with the default of 1 to 16 chunks per stage. "First plan" is
the wall time from the call of `solve`; "CPU s" includes the check. No other planner covers these
jobs with a bound.
"""

import resource
from collections.abc import Iterator
from typing import Any

from benchmarks.subjects.training.heterogeneous_training import CLASSES, SIZES, site
from benchmarks.support.first_plan import COLUMNS, timed_solve
from benchmarks.support.formatting import table

JOBS = (
    ("llama-3-70b", {"H100": 64}, 4096),
    ("llama-3-70b", {"H100": 64, "A100-80G": 32}, 4096),
    ("llama-3-8b", {"H100": 64, "A100-80G": 64}, 4096),
    ("llama-3-70b", {"H100": 128}, 131_072),
    ("llama-3-70b", {"H200": 32, "H100": 64, "A100-80G": 32}, 32_768),
    ("mixtral-8x7b", {"H100": 40, "A100-80G": 88}, 4096),
    ("qwen3-30b-a3b", {"H100": 64, "A100-80G": 64}, 4096),
    ("gpt-oss-120b", {"H200": 32, "H100": 64, "A100-80G": 32}, 4096),
    ("gemma-3-27b", {"B200": 24, "H200": 32, "H100": 48, "A100-40G": 24}, 131_072),
    ("qwen3-235b-a22b", {"H100": 256, "H200": 256}, 4096),
    ("deepseek-v3", {"H100": 2048}, 4096),
    ("deepseek-v3", {"H100": 16_384}, 4096),
)
TWELVE_NODES = (16, 24, 8, 16, 8, 16, 12, 8, 16, 12, 4, 8)


def _job(model: str, gpus: dict[str, int], sequence: int) -> dict[str, Any]:
    nics = [{"fabric": "ib", "profile": "NDR", "count": 8}]
    pools = [{"name": gpu, "gpu": gpu, "nodes": n // 8, "nics": nics} for gpu, n in gpus.items()]
    hardware = " + ".join(f"{count:,} {gpu}" for gpu, count in gpus.items())
    return {
        "problem": "heterogeneous_training",
        "schema_version": 1,
        "name": f"{model}, {hardware}" + f", {sequence:,} tokens" * (sequence != 4096),
        "cluster": {"pools": pools},
        "model": model,
        "job": {"sequence": sequence, "global_batch": 4 * sum(gpus.values())},
    }


def _twelve_clusters() -> dict[str, Any]:
    """Return each class of nodes twice, the second time 10 % slower, without trunks."""
    kinds = len(CLASSES)
    clusters = [
        cluster | {"name": f"c{kinds * half + at}", "speed": 1 - 0.1 * half}
        for half in (0, 1)
        for at, cluster in enumerate(site(TWELVE_NODES[kinds * half :], "", 0)["clusters"])
    ]
    for cluster in clusters:
        cluster["nics"][0]["fabric"] = cluster["name"]
    name = "llama-3-70b, 1,184 GPUs in 12 clusters"
    return site((), "llama-3-70b", 2048) | {"name": name, "clusters": clusters}


def _instances(quick: bool) -> Iterator[dict[str, Any]]:
    yield from (_job(*job) for job in JOBS[: 1 if quick else None])
    if not quick:
        yield site(*SIZES[-1]) | {"name": "gpt3-175b, 10,000 GPUs in 6 clusters"}
        yield _twelve_clusters()


def _line(values: dict[str, Any], chunks: int, repeats: int) -> tuple[str, ...]:
    search = {"interleave": list(range(1, chunks + 1))}
    objective, cells = timed_solve(values | {"search": search}, repeats)
    return values["name"], f"up to {chunks}", f"{objective:.4g}" if objective else "", *cells


def report(*, quick: bool, repeats: int) -> str:
    """Return two rows per job, and the peak memory of all runs."""
    columns = "job", "chunks", "step s", *COLUMNS
    rows = [_line(values, chunks, repeats) for values in _instances(quick) for chunks in (1, 16)]
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 2**20
    return f"{table(columns, rows)}\n\nPeak memory of the process: {peak:.2f} GiB."
