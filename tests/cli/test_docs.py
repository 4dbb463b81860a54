"""`docs/reference/command_line.md` and the command line say the same."""

import re
from pathlib import Path

import pytest

from planner.cli.failures import Exit
from planner.cli.main import VERBS
from planner.reference.command_line import option_lines

DOCS = Path(__file__).parents[2] / "docs"
PAGE = (DOCS / "reference/command_line.md").read_text(encoding="utf-8")
EXAMPLES = re.findall(r"^planner (.*)$", PAGE, re.MULTILINE)
COMMON = {"--json", "--verbose", "--debug", "--help"}


@pytest.mark.parametrize("name", VERBS)
def test_every_subcommand_has_an_example(name: str) -> None:
    assert any(example.split()[0] == name for example in EXAMPLES)


@pytest.mark.parametrize("name", ["solve", "serve", "study run"])
def test_the_reference_lists_every_option_of_the_help(planner, name: str) -> None:
    """Each option in `--help` is in the row of its subcommand."""
    (row,) = (line for line in option_lines() if line.startswith(f"| `planner {name}"))
    helped = re.findall(r"^  (?:-\w, )?(--[\w-]+)", planner(*name.split(), "-h").stdout, re.M)
    assert set(helped) - COMMON == set(re.findall(r"`(--[\w-]+)`", row))


def test_every_exit_code_is_documented() -> None:
    for code in Exit:
        assert f"\n| {int(code)} | " in PAGE
