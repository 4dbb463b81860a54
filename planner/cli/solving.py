"""What the verbs that solve share: their options, and how a result is saved and shown."""

import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import click

from planner.cli import complete, files, show
from planner.cli.failures import Exit
from planner.cli.options import (
    FILE,
    Function,
    budget_options,
    output_option,
    own_options,
    progress_option,
    set_option,
)
from planner.cli.outcome import exit_code
from planner.cli.values import named_values
from planner.models.base.errors import InputError

if TYPE_CHECKING:
    from planner.cli.progress import Display
    from planner.results.result import Result

FOR_BASELINES = 0.3
"""Seconds that the headline's baselines get of the one by which a time limit may be passed."""


class Solved(NamedTuple):
    """A result, and how its verb presents it."""

    result: "Result"
    show: Callable[[], None]
    """Writes it for people."""
    folder: Path = Path()
    """Where the data files of its instance are."""
    offers_export: bool = True


class EarlyPlan:
    """Saves and prints a plan while its verb still looks for advice."""

    def __init__(self, display: "Display", place: Path | None, *, as_json: bool) -> None:
        self._display = display
        self._place = place
        self._as_json = as_json
        self.written: list[Path] = []
        self.printed = ""

    def deliver(self, found: "Result", text: Callable[[], str]) -> None:
        """Save the result, then print `text`, which may run baselines."""
        from planner.loading.output import is_stream

        # A pipe cannot be rewritten, so it gets only the final result.
        if self._place is not None and not is_stream(self._place):
            with suppress(InputError):  # The final save reports it, after showing the answer.
                self.written = found.save(self._place)
        if not self._as_json:
            self._display.resume("baselines", found)
            self.printed = text()
            self._display.close()
            with suppress(OSError):  # A closed pipe must not keep the advice from being saved.
                show.line(self.printed.removesuffix("\n"))
        self._display.resume("advice", found)

    def show_rest(self, answer: object) -> None:
        """Print the part of the full answer that `deliver` has not printed."""
        if rest := f"{answer}\n".removeprefix(self.printed):
            show.line(rest.removesuffix("\n"))


def solve_options(function: Function) -> Function:
    """Add the options that `run` takes."""
    for option in (
        progress_option,
        output_option(
            "Result file; by default NAME.result.json in the current folder, or none with --json."
        ),
        click.option(
            "--previous",
            type=FILE,
            metavar="RESULT",
            help="Warm start from this result; its plan is kept unless a better one is found.",
        ),
        own_options("method"),
        set_option,
        budget_options,
        click.option(
            "-m",
            "--method",
            metavar="NAME",
            default="auto",
            show_default=True,
            shell_complete=complete.methods,
            help="Solution method; `planner methods PROBLEM` lists them.",
        ),
    ):
        function = option(function)
    return function


def run(
    solve: Callable[..., Solved],
    default: Path,
    inputs: Sequence[Path],
    *,
    options: tuple[str, ...],
    previous: Path | None,
    output: Path | None,
    progress: str,
    as_json: bool,
    delivers_early: bool = False,
    **arguments: Any,
) -> int:
    """Solve, save and show the result, and return the exit code.

    `solve` takes the keyword arguments of `planner.solve`. The result goes to `default` unless
    there is an `output`, and replaces none of the `inputs`. If it `delivers_early`, it also takes
    an `EarlyPlan` as `early`.
    """
    from planner.api.interrupts import held
    from planner.cli.progress import Display

    asked = named_values(options)
    if files.is_stdout(output):
        output, as_json = None, True
    place = output or (None if as_json else default)
    files.check_output(place, inputs)
    if previous is not None:
        files.check_output(place, [previous], with_npz=True)
    with closing(Display(progress)) as display:
        early = EarlyPlan(display, place, as_json=as_json)
        if delivers_early:
            arguments["early"] = early
        try:
            solved = solve(options=asked, previous=previous, progress=display.open(), **arguments)
        except KeyboardInterrupt:
            if early.written:
                raise KeyboardInterrupt(f"Interrupted; the plan is saved in {place}.") from None
            raise
        with held() as presses:
            found = solved.result
            if found.stopped_by == "interrupt":
                place = (output or default) if found.has_plan else None
            limit = arguments.get("time_limit")
            due = None if limit is None else display.start + 1.1 * limit
            if found.has_plan and not early.printed:
                display.resume("baselines", found)
            _keep(solved, place, due, display, as_json=as_json)
        code = Exit.INTERRUPTED if presses else exit_code(found)
        if code != Exit.INTERRUPTED and not as_json:
            _advise(found, display)
        return code


def _advise(found: "Result", display: "Display") -> None:
    """Search for alternatives to a saved result, and print them; Ctrl-C ends this at once."""
    try:
        from planner.api.sharding_alternatives import faster_layout, fixes_of
        from planner.cli import result_view

        display.resume("advice", found)
        fixes = fixes_of(found)
        faster = faster_layout(found)
    except KeyboardInterrupt:
        raise KeyboardInterrupt(
            "Interrupted while looking for advice; the result is saved."
        ) from None
    display.close()
    result_view.fixes(fixes)
    result_view.faster(faster)


def _keep(
    solved: Solved, place: Path | None, due: float | None, display: "Display", *, as_json: bool
) -> None:
    """Compare and save the result, then show it: after Ctrl-C whoever reads stdout may be gone.

    `due` is when the command is to end, by `time.monotonic`.
    """
    from planner.results.performance import with_performance

    found = solved.result
    written: list[Path] = []
    seconds = None if due is None else max(due - time.monotonic(), 0.0) + FOR_BASELINES
    try:
        with closing(display):
            found = with_performance(found, seconds)
    except BaseException as error:  # Whatever ends the comparison, the plan is kept.
        _tell(found, found.save(place) if place else [])
        if isinstance(error, KeyboardInterrupt) and place:
            raise KeyboardInterrupt("Interrupted while comparing with baselines.") from None
        raise
    try:
        if place is not None:
            written = found.save(place)
    finally:
        try:
            if as_json:
                show.document(found.data())
            else:
                solved.show()
        finally:
            _tell(found, written)
            if written and not as_json:
                _go_on(solved, written[0])


def _go_on(solved: Solved, file: Path) -> None:
    """Say on stderr what to do next, where there is something."""
    found = solved.result
    if found.has_plan:
        from planner.cli.result_view import next_steps
        from planner.formats.applicable import main_export
        from planner.results.performance import declares_figures

        is_apart = found.instance.sidecars and solved.folder.resolve() != file.parent.resolve()
        export = main_export(found) if solved.offers_export else None
        if export and export.format != "table" and found.problem == "heterogeneous_training":
            _offer_trials(found, file)
        data = solved.folder if is_apart else None
        next_steps(export, file, data, explains=declares_figures(found.problem))
        is_single = solved.offers_export and found.metrics.get("gpus") == 1
        if is_single and (command := trainer_command(found, file, "-o", "sft.yaml")):
            click.echo(f"next, to fine-tune with TRL: {command}", err=True)
    elif found.status == "unknown":
        methods = show.command("methods", found.problem, "--all")
        longer = "" if found.stopped_by is None else "a longer --time-limit, or "
        show.note(f"next: {longer}another method; {methods} lists them")


def trainer_command(found: "Result", file: Path, *options: object) -> str | None:
    """Return the command that plans another framework's job for Trainer, and exports `trl`."""
    from planner.api.training.summary.key_metrics import summarised_instance

    instance = summarised_instance(found)
    if instance is None or instance.view.training.uses_trainer:
        return None
    target = file.with_suffix(".trl.json")
    solve = show.command("solve", file, "--set", "training.framework=transformers", "-o", target)
    return f"{solve} && {show.command('export', 'trl', target, *options)}"


def _offer_trials(found: "Result", file: Path) -> None:
    from planner.api.training.summary.key_metrics import summarised_instance

    instance = summarised_instance(found)
    if instance and all(run.plan != found.plan for run in instance.measurements):
        place = file.parent / "what-if" if file.name.startswith("what-if.") else file.parent
        folder = ["-o", place] if (file.parent / "trial-1.json").exists() else []
        click.echo(f"next: {show.command('trials', file, *folder)}", err=True)


def _tell(found: "Result", written: list[Path]) -> None:
    """Say on stderr where the result is."""
    if written:
        show.note(f"saved {', '.join(str(path) for path in written)}")
    elif found.stopped_by == "interrupt" and not found.has_plan:
        show.note("interrupted before the first plan; nothing was saved")
