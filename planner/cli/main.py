"""The command `planner`: finds the verb, runs it, and turns failures into exit codes.

The verbs are listed here with their one-line help, so that `planner --help` imports click and the
standard library alone.
"""

import atexit
import errno
import gc
import importlib
import os
import sys
from typing import Any

import click

from planner.cli import failures
from planner.cli.interrupts import termination
from planner.cli.options import CONTEXT, say_more

SECTIONS = {
    "Plan": {
        "new": ("new", "Write a commented instance file to start from."),
        "examples": ("examples", "List the example instances and studies, or copy one."),
        "import": ("import_", "Convert a file of another tool into an instance."),
        "check": ("check", "Validate an instance file and summarise it."),
        "solve": ("solve", "Find a plan, with a bound on its optimality gap."),
        "study": ("study", "Run a what-if study: solve and compare many variants."),
        "serve": ("serve", "Start the web interface and the HTTP API."),
    },
    "Plan LLM training": {
        "train": ("train", "Find the best way to train a model on your GPUs."),
        "trials": ("trials", "Write short trial launches of the best three training layouts."),
        "measured": ("measured", "Plan a training job again, from its logs or step times."),
    },
    "Use a result": {
        "explain": ("explain", "Show a plan's bottlenecks and assumptions, or why no plan exists."),
        "report": ("report", "Write an HTML report of a result or a study."),
        "plot": ("plot", "Plot a result or a study as SVG, PNG or PDF."),
        "export": ("export", "Write a result in the format of another program."),
    },
    "Compare and verify": {
        "compare": ("compare", "Run several methods on one instance, side by side."),
        "evaluate": ("evaluate", "Compute the objective and metrics of a given plan."),
        "verify": ("verify", "Verify a result file and its bound without a solver."),
        "recertify": ("recertify", "Check an earlier plan and bound against a changed instance."),
    },
    "Look up": {
        "problems": ("problems", "List the problems that can be planned."),
        "methods": ("methods", "List a problem's methods, their guarantees and options."),
        "schema": ("schema", "Print a JSON Schema, or list the schemas."),
    },
}
VERBS = {verb: entry for section in SECTIONS.values() for verb, entry in section.items()}
"""Verb -> (module in `planner.cli.verbs`, one-line help), in the order of the help page."""

EPILOG = (
    "Exit codes: 0 success; 1 internal error; 2 invalid input or usage; "
    "3 proved infeasible; 4 stopped without a plan; 5 verification failed; 130 interrupted, "
    "143 terminated."
)


class VerbGroup(click.Group):
    """A click group that imports a verb when it is called."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return the verbs in the order of the help page."""
        return list(VERBS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Import a verb, or return `None` for an unknown one."""
        if cmd_name not in VERBS:
            return None
        module = importlib.import_module(f"planner.cli.verbs.{VERBS[cmd_name][0]}")
        command: click.Command = module.command
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find the verb; an unknown one is a usage error that names the nearest."""
        name = args[0]
        if name not in VERBS and not name.startswith("-") and not ctx.resilient_parsing:
            from difflib import get_close_matches

            near = get_close_matches(name, VERBS, n=1, cutoff=0.5)
            hint = f"Did you mean `{near[0]}`?" if near else f"Choose from {', '.join(VERBS)}."
            raise click.UsageError(f"There is no subcommand `{name}`. {hint}", ctx)
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the list of verbs without importing any."""
        width = max(map(len, VERBS))
        for title, verbs in SECTIONS.items():
            with formatter.section(title):
                formatter.write_dl([(verb.ljust(width), line) for verb, (_, line) in verbs.items()])

    def main(self, *args: Any, **settings: Any) -> Any:
        """Run the command line and exit; a verb returns its exit code."""
        given = args[0] if args else settings.get("args")
        words = list(sys.argv[1:] if given is None else given)
        if given is None:
            _own_process(words)
        settings |= {"standalone_mode": False}
        settings.setdefault("prog_name", self.name)
        as_json, debug = "--json" in words, "--debug" in words
        with termination(), failures.reported(as_json=as_json, debug=debug):
            if sys.stdout is None:
                raise OSError(errno.EBADF, "stdout is closed")
            code = super().main(*args, **settings)
            # Here rather than at the very end, where a full disk could not be reported any more.
            sys.stdout.flush()
            sys.exit(int(code or 0))


def _own_process(words: list[str]) -> None:
    """Spare a short command what only a library must do, a good part of its processor time."""
    from planner.models.base import docstrings
    from planner.solvers.resources import THREAD_VARIABLES, blas_environment

    # Imports make many objects and no garbage, and at the end none needs to be looked for.
    gc.set_threshold(500_000 if words[:1] == ["train"] else 50_000)
    atexit.register(gc.freeze)
    # Idle threads of OpenBLAS spin for 2**20 cycles instead of 2**28.
    os.environ.setdefault("OPENBLAS_THREAD_TIMEOUT", "20")
    is_study = words[:1] == ["study"]
    if is_study:  # Its workers are copies of this process, and have one thread each.
        os.environ.update(dict.fromkeys(THREAD_VARIABLES, "1"))
    os.environ.update(blas_environment())
    docstrings.deferred.set()
    if is_study or words[:1] in (["solve"], ["train"]):
        from planner.solvers import forked

        forked.allowed.set()
        # pydantic would read the entry points of every installed package.
        os.environ.setdefault("PYDANTIC_DISABLE_PLUGINS", "1")


def _version(ctx: click.Context, option: click.Parameter, asked: bool) -> None:
    if asked:
        from planner.results.version import VERSION

        click.echo(f"planner {VERSION}")
        ctx.exit()


def _versions(ctx: click.Context, option: click.Parameter, asked: bool) -> None:
    if asked:
        from planner.cli.versions import all_versions

        for name, version in all_versions().items():
            click.echo(f"{name} {version}")
        ctx.exit()


@click.group(
    "planner",
    cls=VerbGroup,
    epilog=EPILOG,
    context_settings=CONTEXT,
    invoke_without_command=True,
    subcommand_metavar="SUBCOMMAND ...",
)
@click.option("--version", is_flag=True, is_eager=True, expose_value=False, callback=_version,
              help="Print the version and exit.")  # fmt: skip
@click.option("--versions", is_flag=True, is_eager=True, expose_value=False, callback=_versions,
              help="Print the versions of solvers and libraries, and exit.")  # fmt: skip
@click.pass_context
def main(ctx: click.Context) -> None:
    """Optimisation planner for AI clusters and quantum networks.

    It chooses parallelism and sharding for LLM training, places MoE experts and models for
    serving, routes collective traffic, and schedules jobs, projects and entanglement. It reports
    how far a plan can be from the optimum.

    Start with `planner new flow_splitting -o fabric.yaml` and `planner solve fabric.yaml`, as the
    page "First steps" of the manual does. `planner train` needs no file.

    Results go to stdout (as JSON with --json), progress and logs to stderr.
    """
    if os.environ.get("NO_COLOR"):
        ctx.color = False
    if ctx.invoked_subcommand is None:
        click.echo(ctx.get_help(), err=True)
        ctx.exit(failures.Exit.INPUT)
    from planner.cli.logs import as_notes

    ctx.with_resource(as_notes())


main.params += say_more()
