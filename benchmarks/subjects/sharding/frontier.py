"""Predictions for MI250X GCDs beside published figures of Frontier and LUMI.

**Fitted:** three constants of the GPU (GEMMs, links, network), to the 11 runs on LUMI; and the time
of a step of FSDP's rings on Slingshot, to one ratio of Xu et al. Nothing is fitted to Dash et al.
Of both papers we could read the abstract and summaries, but not the tables.

**Dash et al.** (arXiv 2312.12705) give shares of the peak. The shapes and layouts are those of the
authors' launch scripts (see `mi250x_runs.csv`), which need not be those of the paper's runs. We
assume the FLOP count that their code logs, which includes recomputation, and 191.5 TFLOP/s per GCD.
If the paper does not count recomputation, our shares are 3/4 of those shown. The last column has
the slower GEMMs of LUMI's runs of 2023, which used similar software; it is not the default.

**Xu et al.** (arXiv 2501.04266) give ratios of throughput for 20B parameters on 384 GCDs. All else
is assumed: GPT-NeoX-20B on `cluster: frontier`, micro-batches of one sequence of 2,048 tokens, full
recomputation, 16-bit gradients and no memory limit. ZeRO++ is `hpz` with 8-bit weights in the
forward pass and 4-bit gradients, at no cost for quantising; the paper's plan is `frontier_3level`
with the same bits. Scaling is weak, from 64 GCDs. The number of micro-batches per step is unknown,
so three are shown. The ring step, 134 us, is fitted to "three levels over ZeRO-3" at 4 per step,
with embedding and output layer in one call; as two calls they raise that ratio by 1 %.
The other ratios come from the same experiment, so they are a weak test. The last column has the
NICs' latency of 4 us instead: it is the prediction without any fit to this paper, and it misses.
The fitted step may in part be DeepSpeed's cost of gathering tensor by tensor; other frameworks get
it too, which errs towards small groups. The ratios to ZeRO-3 are from a summary (sciencestack.ai).

## Running it

No external data is needed: the published runs are in `benchmarks/data/mi250x_runs.csv`.
"""

import planner as pl
from benchmarks.support import mi250
from benchmarks.support.driver import table
from planner.solvers.heterogeneous_training.calibration.measurement import Measurement

MICROBATCHES = (1, 4, 16)
FITTED_MICROBATCHES = 4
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
    """Return the tables of the two papers, then that of the fitted runs."""
    del quick, repeats  # Nothing is timed, and all of it takes seconds.
    fit = mi250.fit()
    runs = mi250.runs()
    held_out = [run for source, run in runs if source == mi250.HELD_OUT]
    shares = table(
        ("Dash et al., % of peak", "published", "predicted", "error of the time", "GEMMs of 2023"),
        [_share_row(run, fit.old_software) for run in held_out],
    )
    predicted = [*map(_ratios, MICROBATCHES), _ratios(FITTED_MICROBATCHES, "4 us")]
    columns = [f"predicted, {count} per step" for count in MICROBATCHES]
    ratios = table(
        ("Xu et al.", "published", *columns, f"without the fit, {FITTED_MICROBATCHES} per step"),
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
    return "\n\n".join((shares, ratios, times, note))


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


def _step_time(method: str, microbatches: int, latency: str | None, nodes: int = NODES) -> float:
    """Return the seconds of a named plan, with the compute time that the description gives."""
    shared = {
        "cluster": {"base": "frontier", "nodes": nodes},
        "model": "gpt-neox-20b",
        "job": {"sequence": 2048, "global_batch": 8 * nodes * microbatches, "gradient_bytes": 2},
    }
    options = pl.instance("hierarchical_sharding", **shared).training.options()
    (schedule,) = (each for each in options if each.name == f"{microbatches}x1-full")
    instance = pl.instance(
        "hierarchical_sharding",
        **shared,
        objective="step_time",
        training={"schedules": [schedule.model_dump(mode="json")]},
        precision={} if method == "zero3" else QUANTISED,
        policy={"frameworks": ["any"]},
        limits={"memory": "unlimited"},
    )
    changes = [f"topology.levels[2].latency={latency}"] if latency else []
    value = pl.solve(instance, method, overrides=changes).value
    assert value is not None
    return value


def _ratios(microbatches: int, latency: str | None = None) -> tuple[float, ...]:
    """Return our values of `PUBLISHED`."""
    zero3, zeropp, three = (
        _step_time(x, microbatches, latency) for x in ("zero3", "hpz", "frontier_3level")
    )
    small = _step_time("frontier_3level", microbatches, latency, FEWEST_NODES)
    return zeropp / three, zero3 / three, zero3 / zeropp, small / three
