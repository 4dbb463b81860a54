"""Routes for a ring all-reduce of 16 GB on 1,024 and 10,240 GPUs, with 32 NICs per leaf.

Each case runs `planner solve` in a new process, so its time includes start-up, loading,
verification and the comparison with ECMP; the memory is sampled, and includes its workers. The
value is in seconds. No external tool plans such routes.
"""

from collections.abc import Iterator
from functools import partial
from typing import Any

from benchmarks.support.command import solve_by_command
from benchmarks.support.hashing import cluster
from benchmarks.support.timing import Case, Figure

FAILED = [[f"leaf{2 + at}", f"spine{at}"] for at in range(3)]
FABRICS = {
    "8 spines": ("block", {"spines": 8}),
    "7 spines": ("block", {"spines": 7}),
    "8 spines, 3 failed links": ("block", {"spines": 8, "failed_links": FAILED}),
    "striped, 30 spines": ("striped", {"spines": 30}),
}


def cases(*, quick: bool) -> Iterator[Case]:
    """Yield partial pinning, full pinning and tuned ECMP on even and uneven fabrics."""
    for nodes in (128,) if quick else (128, 1280):
        for name, (placement, fabric) in FABRICS.items():
            run = partial(_run, cluster(nodes, leaves=nodes // 4, **fabric), placement)
            contenders = {
                "topoplan": partial(run, "per_target_or_ecmp", "auto"),
                "full pinning": partial(run, "per_target", "auto"),
                "tuned ECMP": partial(run, "per_target_or_ecmp", "ecmp_tuned"),
            }
            yield Case(name, f"{8 * nodes} GPUs", contenders)


def _run(site: dict[str, Any], placement: str, routes: str, method: str) -> Figure:
    ring = {"operation": "all_reduce", "size": "16 GB", "placement": placement}
    data = {"problem": "flow_splitting", "cluster": site}
    result, peak = solve_by_command(
        data | {"workload": {"collective": ring, "routes": routes}}, method
    )
    return Figure.of(result, f"{peak / 1e6:.0f} MB")
