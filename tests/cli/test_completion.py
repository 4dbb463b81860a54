"""What the shell completes."""

from pathlib import Path

import pytest
from click.shell_completion import ShellComplete

from planner.cli.main import VERBS, main


def offered(*words: str) -> list[str]:
    """Return what is offered for the last of the words."""
    *before, last = words
    completer = ShellComplete(main, {}, "planner", "_PLANNER_COMPLETE")
    return [item.value for item in completer.get_completions(list(before), last)]


def test_subcommands_are_completed() -> None:
    assert offered("") == [*VERBS]
    assert offered("ver") == ["verify"]


def test_problems_methods_schemas_and_formats_are_completed(dummy_problem: Path) -> None:
    assert offered("methods", "du") == ["dummy"]
    assert offered("new", "du") == ["dummy"]
    assert "stroll" in offered("solve", "file.yaml", "--method", "str")
    assert "sort,draw" in offered("compare", "file.yaml", "--methods", "sort,dra")
    assert offered("schema", "dummy/p") == ["dummy/plan"]
    assert offered("import", "topo") == ["topohub", "topology-dot"]
    assert offered("export", "plan-j") == ["plan-json"]


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_each_shell_gets_a_completion_script(
    planner, shell: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    if shell == "bash":
        monkeypatch.setattr(
            "click.shell_completion.BashComplete._check_version", staticmethod(lambda: None)
        )
    monkeypatch.setenv("_PLANNER_COMPLETE", f"{shell}_source")
    done = planner()
    assert done.exit_code == 0
    assert "_PLANNER_COMPLETE" in done.stdout
