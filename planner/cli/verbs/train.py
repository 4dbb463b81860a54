"""`planner train`: finds the fastest parallel layout of a model on given GPUs.

The command has three modes. By default it plans one job. With `--from`, it reads the job from an
existing launch file and lists what to change. With `--deadline` or a range of GPU counts, it
compares cluster sizes (`planner.cli.purchase`).
"""

from functools import partial
from pathlib import Path
from typing import Any, get_args

import click

from planner.cli import files, solving
from planner.cli.kinds import explaining_wrong_files
from planner.cli.options import FILE, OUTPUT, force_option, verb
from planner.models.descriptions.job import Framework, Optimizer, Precision

_BASELINE_SHARE = 0.1
"""The share of a time limit that the baselines get on top of it."""


# The arguments are the command's name, the examples for its help, and the groups of its options.
@verb(
    "train",
    "llama-3-70b --gpus H100:64,A100-80G:32 --batch 1024 --sequence 8192",
    "llama-3.1-8b --gpus RTX-4090:1 --batch 16 --sequence 2048 --qlora 16",
    "llama-3-8b --gpus H100:8..256 --batch 512 --sequence 8192 --tokens 2T --deadline 30d",
    "config.json --cluster site.yaml --batch 512 --sequence 4096 --tokens 2T",
    "--from pretrain.sh --gpus H100:16",
    sections={
        "Cluster options": "--gpus --cluster",
        "Job options": "--batch --sequence --precision --framework --optimizer --lora --qlora",
        "Options for an existing job": "--from --define --measurements",
        "Duration and cost options": "--tokens --samples --epochs --mean-sequence --price "
        "--deadline",
        "Search options": "--fastest --simplest --method --time-limit --gap --workers --seed "
        "--set --option --previous",
        "Output options": "--output --save-instance --force --json --progress",
    },
)
@click.argument("model", required=False)
@click.option(
    "--from",
    "source",
    type=FILE,
    metavar="FILE",
    help="Take the job from a shell script or YAML of Trainer, TRL, Axolotl, LLaMA-Factory or "
    "ms-swift, or a script or log of Megatron-LM, and list what to change. Nothing is executed.",
)
@click.option(
    "--define",
    metavar="NAME=VALUE",
    multiple=True,
    help="With --from: the value of a variable or a setting, such as TP=4 or vocab-size=32000.",
)
@click.option(
    "--gpus",
    metavar="NAME:COUNT,...",
    multiple=True,
    help="GPU types and counts, with their usual nodes and NICs; NAME:16x4 is 16 nodes of 4. "
    "NAME:8..256 compares sizes; -o then takes a report (.html), and --save-instance the study.",
)
@click.option("--cluster", metavar="FILE", help="A file, NAME or NAME:NODES; --gpus resizes it.")
@click.option(
    "--measurements", type=FILE, metavar="FILE", help="A result or an instance with trial runs."
)
@click.option(
    "--batch",
    type=click.IntRange(1),
    metavar="N",
    help="Global batch size, in sequences; required without --from.",
)
@click.option(
    "--sequence",
    type=click.IntRange(1),
    metavar="N",
    help="Sequence length, in tokens; required without --from.",
)
@click.option(
    "--mean-sequence",
    type=click.IntRange(1),
    metavar="N",
    help="Mean tokens of a sample, for the time; memory is checked at --sequence, the longest.",
)
@click.option("--samples", metavar="N", help="Size of the data set, to estimate the duration.")
@click.option("--epochs", type=float, metavar="N", help="Passes over these samples.")
@click.option(
    "--precision",
    type=click.Choice(get_args(Precision), case_sensitive=False),
    default="bf16",
    show_default=True,
    help="Precision of the matrix multiplications.",
)
@click.option(
    "--framework",
    type=click.Choice(get_args(Framework), case_sensitive=False),
    help="Training framework, which sets the speed model and the constraints. By default megatron, "
    "or transformers with adapters or adamw_8bit.",
)
@click.option("--lora", type=click.IntRange(1), metavar="RANK", help="Train LoRA adapters only.")
@click.option(
    "--qlora", type=click.IntRange(1), metavar="RANK", help="As --lora, on 4-bit frozen weights."
)
@click.option(
    "--optimizer",
    type=click.Choice(get_args(Optimizer), case_sensitive=False),
    help="By default adamw.",
)
@click.option(
    "--tokens", metavar="N", help="Total training tokens, such as 15T, to estimate the duration."
)
@click.option(
    "--price",
    metavar="NAME=PRICE,...",
    multiple=True,
    help="Price of a GPU-hour, such as H100=2.5, to estimate the cost.",
)
@click.option(
    "--deadline",
    metavar="TIME",
    help="Choose the cheapest size that ends in time, such as '30 d'. The entries of --gpus are "
    "then alternatives, and are not mixed.",
)
@click.option("--fastest", is_flag=True, help="Select the fastest plan, which is the default.")
@click.option(
    "--simplest", is_flag=True, help="Select the simplest plan within 2 % of the fastest."
)
@click.option(
    "--save-instance",
    type=OUTPUT,
    metavar="FILE",
    help="Also write the instance as YAML, to edit and pass to `planner solve`.",
)
@force_option
@solving.solve_options
def command(
    *,
    model: str | None,
    source: Path | None,
    define: tuple[str, ...],
    gpus: tuple[str, ...],
    cluster: str | None,
    price: tuple[str, ...],
    deadline: str | None,
    save_instance: Path | None,
    force: bool,
    **options: Any,
) -> int:
    """Find the best way to train a model on your GPUs.

    MODEL is a name such as llama-3-70b, a config.json or its folder, or with the extra `hub` a
    Hugging Face repository id. Prints the fastest parallelism with its predicted speed and memory,
    then the runners-up and all assumptions, and saves a result that `planner export` turns into
    launch files. If the model does not fit, it lists the changes with which it does, and exits
    with 3.
    """
    from planner.api.training.question import model_name

    compares_sizes = deadline is not None or any(".." in entry for entry in gpus)
    _check_usage(compares_sizes=compares_sizes)
    model = model or ""
    gpu_list = ",".join(gpus)

    # The default name of the result avoids that of `--previous`, which is read as a warm start.
    job_name = source.stem if source else model_name(model)
    default_output = files.result_name(Path(f"{job_name}.yaml"), options["previous"])

    # No output may replace one of the `inputs`. The exception is a file of measurements that has
    # the result's default name: the new result keeps its measured runs, so nothing is lost.
    inputs = _possible_inputs(model, cluster, source)
    measurements = options["measurements"]
    if measurements and measurements.resolve() != default_output.resolve():
        inputs.append(measurements)

    if save_instance is not None:
        result_file = options["output"] or default_output
        _check_instance_file(save_instance, result_file, inputs, force=force)

    job_overrides = _pop_data_set_options(options)
    options |= {
        "overrides": (*job_overrides, *options["overrides"]),
        "cluster": cluster,
        "price": ",".join(price) or None,
        "save_instance": save_instance,
    }

    if source is not None:
        options |= {"model": model or None, "define": dict(each.split("=", 1) for each in define)}
        diagnose = partial(_diagnose, source, gpu_list or None)
        return solving.run(diagnose, default_output, inputs, delivers_early=True, **options)
    if compares_sizes:
        from planner.cli import purchase

        return purchase.run(model, gpu_list, inputs, deadline=deadline, **options)
    solve = partial(_train, model, gpu_list or None)
    return solving.run(solve, default_output, inputs, delivers_early=True, **options)


def _pop_data_set_options(options: dict[str, Any]) -> list[str]:
    """Take out the options that are short for overrides: `--epochs 3` is `job.epochs=3.0`."""
    values = {name: options.pop(name) for name in ("mean_sequence", "samples", "epochs")}
    return [f"job.{name}={value}" for name, value in values.items() if value is not None]


def _possible_inputs(model: str, cluster: str | None, source: Path | None) -> list[Path]:
    """Return the files that may be read, which no output may replace; some may be mere names."""
    inputs = []
    if model:
        inputs += [Path(model), Path(f"{model}/config.json")]
    if cluster:
        inputs.append(Path(cluster))
    if source:
        inputs.append(source)
    return inputs


def _train(
    model: str, gpus: str | None, early: solving.EarlyPlan, **arguments: Any
) -> solving.Solved:
    """Plan one job.

    The plan is known before the advice, such as runners-up. `early.deliver` saves and prints it at
    once, and `early.show_rest` prints the advice later. `solving.run` supplies `early` if it is
    called with `delivers_early`.
    """
    import planner as pl
    from planner.results.headline import headline

    def plan_text(summary: pl.TrainingSummary) -> str:
        # The text compares the plan with baselines. Under a time limit, run these first through
        # `headline`, which can limit their time. `FOR_BASELINES` is a fixed allowance in seconds.
        time_limit = arguments["time_limit"]
        if time_limit is not None:
            baseline_seconds = _BASELINE_SHARE * time_limit + solving.FOR_BASELINES
            headline(summary.result, seconds=baseline_seconds)
        return summary.plan_text()

    def deliver(summary: pl.TrainingSummary) -> None:
        early.deliver(summary.result, partial(plan_text, summary))

    with explaining_wrong_files(results=[arguments["previous"]]):
        summary = pl.train(model, gpus, on_plan=deliver, **arguments)
    return solving.Solved(
        summary.result,
        partial(early.show_rest, summary),
        offers_export=summary.result.has_plan and not summary.next_command,
        has_advice=True,
        next_command=summary.next_command,
    )


def _check_usage(*, compares_sizes: bool) -> None:
    """Raise a usage error for missing options, or for options that do not go together."""
    context = click.get_current_context()
    given = context.params
    reads_job_from_file = given["source"] is not None

    if reads_job_from_file and compares_sizes:
        raise click.UsageError("--from takes one number of GPUs, and no --deadline.")

    # These parameters are required only without `--from`, which click cannot express.
    if not reads_job_from_file:
        for parameter in context.command.params:
            if parameter.name in ("model", "batch", "sequence") and given[parameter.name] is None:
                hint = "'MODEL'" if parameter.name == "model" else None
                raise click.MissingParameter(ctx=context, param=parameter, param_hint=hint)

    for definition in given["define"]:
        if "=" not in definition or not reads_job_from_file:
            raise click.BadParameter("Write NAME=VALUE, and give --from.", param_hint="--define")


def _diagnose(
    source: Path, gpus: str | None, early: solving.EarlyPlan, **arguments: Any
) -> solving.Solved:
    """Like `_train`, for the existing job in the launch file `source`."""
    import planner as pl
    from planner.api.training.diagnosis_text import plan_text

    def deliver(diagnosis: pl.Diagnosis) -> None:
        early.deliver(diagnosis.result, lambda: f"{plan_text(diagnosis)}\n")

    # The file's precision applies, unless the user has given `--precision`.
    origin = click.get_current_context().get_parameter_source("precision")
    if origin is click.core.ParameterSource.DEFAULT:
        del arguments["precision"]

    with explaining_wrong_files(results=[arguments["previous"]]):
        diagnosis = pl.diagnose(source, gpus, on_verdict=deliver, **arguments)
    # The user has a launch file, which an export could overwrite.
    return solving.Solved(
        diagnosis.result, partial(early.show_rest, diagnosis), offers_export=False, has_advice=True
    )


def _check_instance_file(path: Path, result: Path, inputs: list[Path], *, force: bool) -> None:
    """Refuse an unusable path for `--save-instance`, before anything is computed."""
    if path.suffix.lower() not in (".yaml", ".yml"):
        raise click.BadParameter("Name a .yaml file.", param_hint="--save-instance")
    if path.resolve() == result.resolve():
        raise click.BadParameter(
            "The result is written to the same file.", param_hint="--save-instance"
        )
    files.check_output(path, inputs)
    if not force:
        files.check_new(path)
