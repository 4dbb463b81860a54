"""The command `planner`: finds the subcommand, runs it, and turns failures into exit codes.

A subcommand is called a *verb* here, and has a module in `planner.cli.verbs`. The verbs are listed
below with their one-line help, so that `planner --help` imports only click and the standard
library.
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
from planner.cli.options import CONTEXT, verbosity_options

# Heading of the help page -> verb -> (module, one-line help).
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

_EXIT_CODES = (f"{code.value} {failures.EXIT_MEANINGS[code]}" for code in failures.Exit)
EPILOG = f"Exit codes: {'; '.join(_EXIT_CODES)}."


class VerbGroup(click.Group):
    """A click group that imports a verb when it is called."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return the verbs in the order of the help page."""
        return list(VERBS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Import a verb, or return `None` for an unknown one."""
        if cmd_name not in VERBS:
            return None
        module_name, _ = VERBS[cmd_name]
        module = importlib.import_module(f"planner.cli.verbs.{module_name}")
        command: click.Command = module.command
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find the verb; an unknown one is a usage error that names the nearest."""
        name = args[0]
        # Parsing is resilient during shell completion, which must not fail.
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
        # A calling program, such as a test, passes the arguments; its process is left unchanged.
        passed_arguments = args[0] if args else settings.get("args")
        if passed_arguments is None:
            words = list(sys.argv[1:])
            _tune_process(words)
        else:
            words = list(passed_arguments)

        # Outside its standalone mode, click leaves errors and the exit to the code below.
        settings |= {"standalone_mode": False}
        settings.setdefault("prog_name", self.name)

        # These flags are read before parsing, so that they also apply to usage errors.
        as_json = "--json" in words
        debug = "--debug" in words
        # `termination` treats SIGTERM and SIGHUP like Ctrl-C. `reported` gives the exit code.
        with termination(), failures.reported(as_json=as_json, debug=debug):
            if sys.stdout is None:
                raise OSError(errno.EBADF, "stdout is closed")
            code = super().main(*args, **settings)
            # A full disk could not be reported if it only showed in Python's flush at exit.
            sys.stdout.flush()
            sys.exit(int(code or 0))


def _tune_process(words: list[str]) -> None:
    """Save processor time through settings of the whole process, given its arguments `words`."""
    from planner.models.base import docstrings
    from planner.solvers.resources import THREAD_VARIABLES, blas_environment

    verb = words[0] if words else None

    # Imports make many objects and no garbage, so collect rarely, and not at all at exit. The
    # threshold counts allocations between collections.
    gc.set_threshold(500_000 if verb in ("solve", "train") else 50_000)
    atexit.register(gc.freeze)

    # Let idle threads of OpenBLAS spin for 2**20 cycles instead of 2**28.
    os.environ.setdefault("OPENBLAS_THREAD_TIMEOUT", "20")
    if verb == "study":
        # The workers of a study are copies of this process, and have one thread each.
        os.environ.update(dict.fromkeys(THREAD_VARIABLES, "1"))
    os.environ.update(blas_environment())  # Caps `OMP_NUM_THREADS`, unless it is already set.

    # Keep pydantic from parsing the source of every model class for the docstrings of its fields.
    docstrings.deferred.set()

    if verb in ("study", "solve", "train"):
        from planner.solvers import forked

        # Worker processes may be forked, which saves them the imports.
        forked.allowed.set()
        # To find its plug-ins, pydantic would read the entry points of every installed package.
        os.environ.setdefault("PYDANTIC_DISABLE_PLUGINS", "1")


def _print_version(ctx: click.Context, option: click.Parameter, asked: bool) -> None:
    if asked:
        from planner.results.version import VERSION

        click.echo(f"planner {VERSION}")
        ctx.exit()


def _print_versions(ctx: click.Context, option: click.Parameter, asked: bool) -> None:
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
@click.option("--version", is_flag=True, is_eager=True, expose_value=False,
              callback=_print_version, help="Print the version and exit.")  # fmt: skip
@click.option("--versions", is_flag=True, is_eager=True, expose_value=False,
              callback=_print_versions,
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

    ctx.with_resource(as_notes())  # Prints logged warnings as notes while the verb runs.


main.params += verbosity_options()
