"""Runs the examples of a page of the manual, top to bottom, in an empty folder.

- A block whose first line is `# NAME.ext` is written to that file.
- In a `console` block each `$ planner ...` line is run, and its output follows it.
- In an `sh` block the `planner` commands are run. A `text` block right after it is their output.
- Output is cut after 30 lines, or where the page ends it with `...`.
- A `python` block is executed; the blocks of one page share their variables.
- A command that should not exit with 0 ends in `# exit N`.

`python tests/docs/pages.py [PAGE ...]` writes today's output into the pages.
"""

import contextlib
import io
import re
import shlex
import sys
import tempfile
from pathlib import Path

from click.testing import CliRunner

from planner.cli.main import main
from planner.reference.pages import MADE

ROOT = Path(__file__).resolve().parents[2]
PAGES = [ROOT / "README.md", ROOT / "instances/README.md", *sorted(ROOT.glob("docs/**/*.md"))]
BLOCK = re.compile(
    r"^```(?P<language>\w*)\n(?P<body>.*?)^```"
    r"(?:\n\n```text\n(?P<text>.*?)^```)?",
    re.MULTILINE | re.DOTALL,
)
FILE_NAME = re.compile(r"# ([\w./-]+\.\w+)\n")
PROMPT = re.compile(r"^\$ ((?:.*\\\n)*.*)\n", re.MULTILINE)
MOST_LINES = 30
KEEP_COMMENT = (".yaml", ".yml", ".toml", ".py")


def planner_commands(text):
    """Yield arguments and expected exit code of each `planner` command in lines of shell."""
    for line in text.replace("\\\n", " ").splitlines():
        expected = re.search(r"# exit (\d+)", line)
        for command in line.split(" && "):
            inner = command.removeprefix(".uv/bin/uv run -q ")
            program, *arguments = shlex.split(inner, comments=True) or [""]
            if Path(program).name == "planner":
                yield arguments, int(expected[1]) if expected else 0


def run(arguments, exit_code):
    """Return what a command prints in 80 columns."""
    if arguments[:1] == ["serve"]:
        # It would not return; `tests/service` starts it. Here its options must parse.
        with main.make_context("planner", ["serve"]) as context:
            main.get_command(context, "serve").make_context("serve", arguments[1:], parent=context)
        return ""
    done = CliRunner().invoke(main, arguments, env={"COLUMNS": "80"}, catch_exceptions=False)
    assert done.exit_code == exit_code, f"planner {shlex.join(arguments)}\n{done.output}"
    return done.output.replace(f"{Path.cwd()}/", "")


def _output(commands, shown):
    """Run lines of shell; return their output, cut where the output `shown` so far is cut."""
    lines = "".join(run(*command) for command in planner_commands(commands)).rstrip().splitlines()
    most = shown.count("\n") - 1 if shown.endswith("\n...\n") else MOST_LINES
    if len(lines) > most + 1:
        lines = [*lines[:most], "..."]
    return "".join(f"{line.rstrip()}\n" for line in lines)


def _session(body):
    """Return a `console` block with today's output."""
    _, *parts = PROMPT.split(body)
    text = ""
    for command, shown in zip(parts[::2], parts[1::2], strict=True):
        assert any(planner_commands(command)), f"not a `planner` command: {command}"
        text += f"$ {command}\n{_output(command, shown)}"
    return text


def with_output(page):
    """Run a page; return its text with the output of today."""
    written, marker, generated = page.read_text(encoding="utf-8").partition(MADE)
    variables = {"__name__": "example"}

    def block(match):
        language, body, text = match["language"], match["body"], match["text"]
        if name := FILE_NAME.match(body):
            path = Path(name[1])
            path.parent.mkdir(parents=True, exist_ok=True)
            content = body if path.suffix in KEEP_COMMENT else body[name.end() :]
            path.write_text(content, encoding="utf-8")
        elif language == "console":
            body = _session(body)
        elif language == "sh":
            output = _output(body, text or "")
            text = None if text is None else output
        elif language == "python":
            with contextlib.redirect_stdout(io.StringIO()):
                exec(compile(body, str(page), "exec"), variables)
        return f"```{language}\n{body}```" + ("" if text is None else f"\n\n```text\n{text}```")

    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        if page == ROOT / "README.md":  # Its reader stands in a clone.
            Path("instances").symlink_to(ROOT / "instances")
        return BLOCK.sub(block, written) + marker + generated


if __name__ == "__main__":
    failed = False
    for page in [Path(name).resolve() for name in sys.argv[1:]] or PAGES:
        try:
            page.write_text(with_output(page), encoding="utf-8")
        except Exception as error:
            print(f"{page}: {type(error).__name__}: {error}")  # noqa: T201
            failed = True
    sys.exit(failed)
