"""The commands of `docs/training.md` work. Run as a script, this rewrites their output there."""

import contextlib
import re
import shlex
import tempfile
from pathlib import Path

import pytest
from click.testing import CliRunner

from planner.cli.main import main

PAGE = Path(__file__).parents[2] / "docs" / "training.md"
SHOWN = re.compile(r"^(```console\n\$ planner (.*)\n)((?s:.*?))^```", re.MULTILINE)


def output_of(command: str) -> str:
    done = CliRunner().invoke(main, shlex.split(command), catch_exceptions=False)
    assert done.exit_code == (3 if "nothing fits" in done.stdout else 0), done.output
    return done.output


def rewritten(page: str) -> str:
    """Return the page with today's output; only the first block repeats the assumptions."""

    def block(match: re.Match[str]) -> str:
        output = output_of(match[2])
        if match.start() > page.index("```console"):
            output = output.partition("\nassumed ")[0]
        return f"{match[1]}{output}```"

    return SHOWN.sub(block, page)


def labels(page: str) -> list[list[str]]:
    return [re.findall(r"^([a-zA-Z -]{3,10})  ", x[2], re.MULTILINE) for x in SHOWN.findall(page)]


@pytest.mark.slow
def test_the_commands_work_and_print_the_lines_shown() -> None:
    page = PAGE.read_text(encoding="utf-8")
    assert labels(rewritten(page)) == labels(page)
    commands = re.findall(r"^planner (.*)$", page, re.MULTILINE)
    assert len(commands) == 5
    for command in commands:
        output_of(command)
    assert "torchrun" in Path("launch.sh").read_text(encoding="utf-8")
    (code,) = re.findall(r"^```python\n(.*?)^```", page, re.MULTILINE | re.DOTALL)
    exec(code, {})


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        PAGE.write_text(rewritten(PAGE.read_text(encoding="utf-8")), encoding="utf-8")
