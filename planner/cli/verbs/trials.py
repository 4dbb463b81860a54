"""`planner trials`: short launches of the best layouts of a training job."""

import shlex
from pathlib import Path
from typing import Any, cast

import click

from planner.cli import show
from planner.cli.kinds import noticed
from planner.cli.options import FILE, own_options, verb
from planner.cli.values import named_values

_PLACES = {"megatron": "Megatron-LM's checkout", "torchtitan": "TorchTitan's checkout"}
_RANKS = (
    "Without host names (--option hosts=...), set MASTER_ADDR and NODE_RANK as the first lines of "
    "each script say: the order of the pools may differ between trials."
)


@verb("trials", "llama-3-8b.result.json -o trials", "plan.json --slurm --option partition=gpu")
@click.argument("result", type=FILE)
@click.option("-o", "--output", metavar="DIR", default="trials", help="By default `trials`.")
@click.option("--slurm", is_flag=True, help="Write Slurm batch jobs.")
@own_options("exports, such as hosts")
def command(
    *, result: Path, output: str, slurm: bool, options: tuple[str, ...], as_json: bool
) -> None:
    """Write short trial launches of the best three training layouts.

    A plan across pools first gets a trial for each pool, which measures its speed. Layouts that
    were already measured are left out. `planner measured` reads the logs.
    """
    import planner as pl
    from planner.api.training.diagnosis_text import training_instance
    from planner.api.training.trials import trial_words
    from planner.models.heterogeneous_training.reporting.measured_on import measured_on

    with noticed(results=[result]):
        written = pl.trials(result, output, slurm=slurm, options=named_values(options))
    if as_json:
        return show.document({"files": list(map(str, written))})
    if not written:
        return show.line("No trial was written.")
    instance = training_instance(next(iter(written.values())))
    rows, columns = [], ["predicted", "corrected"] if instance.measurements else ["predicted"]
    for script, trial in written.items():
        predicted = measured_on(instance.view, cast("Any", trial.plan)).predicted_time
        times = f"{predicted:.3g} s", f"{trial.value:.3g} s"
        rows.append((script.stem, *times[: len(columns)], trial_words(instance, trial.plan)))
    show.table(["trial", *columns, "layout"], rows, right=[1, len(columns)])
    place = _PLACES.get(instance.launch_format, "your working directory")
    nodes = "" if slurm else " on each node in use, one trial at a time"
    show.line()
    show.wrapped(f"With the folder `{output}` in {place}, run there{nodes}:")
    for script in written:
        name = shlex.quote(str(script.with_suffix("")))
        direct = f'sh {name}.sh 2>&1 | tee {name}."$(uname -n)".log'
        show.line(f"  sbatch -o {name}.log {name}.sh" if slurm else f"  {direct}")
    if not slurm and sum(pool.nodes for pool in instance.clusters) > 1:
        show.wrapped(_RANKS)
    return show.line(f"\nnext: {show.command('measured', output)}")
