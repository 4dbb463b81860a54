"""The words of the commands that answers suggest."""

from pathlib import Path


def path_argument(path: Path) -> str:
    """Return a path in a form that a command does not take for an option."""
    return f"./{path}" if str(path).startswith("-") else str(path)
