"""Predictions for MI250X GCDs beside published figures of Frontier and LUMI.

**Fitted:** two constants of the GPU (GEMMs, links), to the 11 runs on LUMI; and the time of a ring
step on Slingshot, to all-gathers and reduce-scatters of 64 MiB to 1 GiB between Frontier's nodes.
Nothing is fitted to Dash et al. or Xu et al. Of both papers we could read the abstract and
summaries, but not the tables.

**Collectives** are RCCL's, with the network settings that OLCF recommends. The gathers and scatters
are working logs of Singh, Singh and Bhatele (axonn-ai/sc2025-pccl-reproducer 5a6353f), with one job
per group size. The all-reduces (ggracelii/mpich-rccl 4f8739e) are not fitted. We price them as
rings with a step of 4 us, which is far too slow on thousands of GCDs.

**Dash et al.** (arXiv 2312.12705) give shares of the peak. The shapes and layouts are those of the
authors' launch scripts (see `mi250x_runs.csv`), which need not be those of the paper's runs. We
assume the FLOP count that their code logs, which includes recomputation, and 191.5 TFLOP/s per GCD.
If the paper does not count recomputation, our shares are 3/4 of those shown. The last column has
the slower GEMMs of LUMI's runs of 2023, which used similar software; it is not the default.

**Xu et al.** (arXiv 2501.04266) give ratios of throughput for 20B parameters on 384 GCDs. All else
is assumed: GPT-NeoX-20B in DeepSpeed on `cluster: frontier`, micro-batches of one sequence of 2,048
tokens, full recomputation and no memory limit. ZeRO++ is `hpz` with 8-bit weights in the forward
pass and 4-bit gradients, at no cost for quantising; the paper's plan is `frontier_3level` with the
same bits. Scaling is weak, from 64 GCDs. The number of micro-batches per step is unknown, so three
are shown. The ratios to ZeRO-3 are from a summary (sciencestack.ai).

We take DeepSpeed's ZeRO-3 to hide no transfers, and price the calls that it made on CPU ranks
(`tests/peers/workers/deepspeed_calls.py`): for this model, 135 and 128 gathers in the two passes
and 46 reductions, where we count 134, 134 and 42.

**This explanation was chosen with the paper's result known**, so it is no test of the model, and it
explains only a part of the gain. The last column prices the same plans with FSDP's overlap, one
call per layer and Megatron-LM's kernels.

## Running it

[Data sets](../data_sets.md#frontier-and-lumi) lists the sources of the outside data.

The published runs are in `benchmarks/data/mi250x_runs.csv`. The table of collectives needs
`measured_truth/collectives.csv` in `PLANNER_DATA`, with the columns `eager` (`off` for the
recommended settings), `operation`, `gpus`, `mib` (of the whole buffer) and `ms`.
"""

from collections import defaultdict

import numpy as np

import planner as pl
from benchmarks.support import mi250, slingshot
from benchmarks.support.driver import table
from planner.models.hierarchical_sharding.evaluate import evaluate
from planner.solvers.heterogeneous_training.calibration.measurement import Measurement
from planner.solvers.hierarchical_sharding.baselines.fixed import plan_of

MICROBATCHES = (1, 4, 16)
FSDP_MICROBATCHES = 4
NODES = 48
FEWEST_NODES = 8
QUANTISED = {"forward": 8, "gradients": 4, "sync": 4}
PUBLISHED = {
    "three levels over ZeRO++": 1.71,
    "three levels over ZeRO-3": 2.40,
    "ZeRO++ over ZeRO-3": 1.41,
    "scaling efficiency of three levels": 0.94,
}


def report(*, quick: bool, repeats: int) -> str:
    """Return the tables of the collectives, the two papers and the fitted runs."""
    del quick, repeats  # Nothing is timed, and all of it takes seconds.
    fit = mi250.fit()
    runs = mi250.runs()
    held_out = [run for source, run in runs if source == mi250.HELD_OUT]
    shares = table(
        ("Dash et al., % of peak", "published", "predicted", "error of the time", "GEMMs of 2023"),
        [_share_row(run, fit.old_software) for run in held_out],
    )
    predicted = [*map(_ratios, MICROBATCHES), _ratios(FSDP_MICROBATCHES, framework=None)]
    columns = [f"predicted, {count} per step" for count in MICROBATCHES]
    ratios = table(
        ("Xu et al.", "published", *columns, f"as FSDP, {FSDP_MICROBATCHES} per step"),
        [
            [name, *(f"{ratio:.2f}" for ratio in (published, *(each[at] for each in predicted)))]
            for at, (name, published) in enumerate(PUBLISHED.items())
        ],
    )
    fitted = [(source, run) for source, run in runs if source != mi250.HELD_OUT]
    times = table(
        ("fitted run", "measured s", "error, shipped constants", "error, fit without the model"),
        [
            [
                f"{source}: {_words(run)}",
                f"{run.seconds:.4g}",
                f"{run.simulate().time / run.seconds - 1:+.0%}",
                f"{left_out:+.0%}",
            ]
            for (source, run), left_out in zip(fitted, fit.left_out, strict=True)
        ],
    )
    note = f"The last column gives the runs of 2023 their own GEMM rate ({fit.old_software:.0%})."
    return "\n\n".join((_collectives(), shares, ratios, times, note))


def _collectives() -> str:
    """Return the errors of the collectives, by kind and group size."""
    if not slingshot.TIMES.is_file():
        return "The collectives are left out: `PLANNER_DATA` lacks their times."

    groups = defaultdict(list)
    for each in slingshot.collectives():
        kind = "all-reduce" if each.operation == "all_reduce" else "gather or scatter"
        size = "from" if each.size >= slingshot.SMALLEST_FITTED else "under"
        groups[f"{kind}, {size} 64 MiB", each.gpus].append(each)

    rows = []
    for (name, gpus), group in sorted(groups.items()):
        ratios = np.array([priced_seconds(each) / each.seconds for each in group])
        left_out = "not fitted"
        if group[0].is_fitted:
            step = slingshot.gather_step(left_out=gpus)
            left_out = f"{np.mean([abs(each.ratio(step) - 1) for each in group]):.0%}"
        spread = f"{ratios.min():.2f} to {ratios.max():.2f}"
        rows.append([name, f"{gpus:,}", spread, f"{np.abs(ratios - 1).mean():.0%}", left_out])
    head = ("collective", "GCDs", "predicted / measured", "mean error", "group size left out")
    return table(head, rows)


def priced_seconds(collective: slingshot.Collective) -> float:
    """Return the evaluator's time for one call, in ZeRO-3 or, for an all-reduce, in DDP."""
    instance = pl.instance(
        "hierarchical_sharding",
        cluster={"base": "frontier", "nodes": collective.gpus // slingshot.GPUS_PER_NODE},
        model={"parameters": collective.size / 2, "unit_parameters": 0},
    )
    method, metric = {
        "all_gather": ("zero3", "forward_time"),
        "reduce_scatter": ("zero3", "gradients_time"),
        "all_reduce": ("ddp", "sync_time"),
    }[collective.operation]
    return evaluate(instance, plan_of(instance.view, method)).metrics[metric]


def _words(run: Measurement) -> str:
    plan = run.plan
    return f"{run.group}, TP {plan.stages[0].tensor}, PP {len(plan.stages)}, DP {plan.data}"


def share_of_peak(run: Measurement, seconds: float) -> float:
    """Return the share of the peak by equation 3 of Narayanan et al. (arXiv 2104.04473)."""
    view = run.instance.view
    model = view.model
    assert model is not None
    tokens = view.training.global_batch * model.sequence
    layer = 96 * model.hidden**2 + 16 * model.sequence * model.hidden
    flop = tokens * (model.layers * layer + 6 * model.vocabulary * model.hidden)
    return flop / seconds / view.gpus / view.clusters[0].gpu.peak


def _share_row(run: Measurement, old_software: float) -> list[str]:
    shipped = run.instance.view.constants[0]
    slower = {"matrix_efficiency": shipped.matrix_efficiency * old_software}
    seconds = run.simulate().time
    return [
        _words(run),
        f"{100 * share_of_peak(run, run.seconds):.2f}",
        f"{100 * share_of_peak(run, seconds):.1f}",
        f"{seconds / run.seconds - 1:+.0%}",
        f"{100 * share_of_peak(run, run.simulate(shipped.model_copy(update=slower)).time):.1f}",
    ]


def _step_time(method: str, microbatches: int, framework: str | None, nodes: int = NODES) -> float:
    """Return the seconds of a named plan, with the compute time that the description gives."""
    job = {"sequence": 2048, "global_batch": 8 * nodes * microbatches, "gradient_bytes": 2}
    instance = pl.instance(
        "hierarchical_sharding",
        cluster={"base": "frontier", "nodes": nodes},
        model="gpt-neox-20b",
        job=job | {"framework": framework},
        precision={} if method == "zero3" else QUANTISED,
        policy={"frameworks": ["any"]},
    )
    schedule = [each.name for each in instance.view.schedules].index(f"{microbatches}x1-full")
    plan = plan_of(instance.view, method).model_copy(update={"schedule": schedule})
    value = evaluate(instance, plan).objective.value
    assert value is not None
    return value


def _ratios(microbatches: int, framework: str | None = "deepspeed") -> tuple[float, ...]:
    """Return our values of `PUBLISHED`."""
    zero3, zeropp, three = (
        _step_time(x, microbatches, framework) for x in ("zero3", "hpz", "frontier_3level")
    )
    small = _step_time("frontier_3level", microbatches, framework, FEWEST_NODES)
    return zeropp / three, zero3 / three, zero3 / zeropp, small / three
