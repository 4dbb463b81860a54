"""The pages on the architecture name functions, hooks and folders that exist."""

import ast
import re

from pages import ROOT

from planner.models.base.instance import Instance

PAGE = (ROOT / "docs/development/architecture.md").read_text("utf-8")
HOOKS_PAGE = (ROOT / "docs/reference/instance_hooks.md").read_text("utf-8")


def section(title, page=PAGE):
    return page.split(f"\n## {title}\n")[1].split("\n## ")[0]


def names_in_first_column(title, page=PAGE):
    cells = re.findall(r"(?m)^\| (.*?) \|", section(title, page))
    return re.findall(r"`(.*?)`", " ".join(cells))


def test_each_step_of_the_tour_is_a_function_of_its_file():
    steps = re.findall(r"(?m)^\| \d+ \| `(.*?)` \| `(.*?)` \|", section("One solve"))
    assert steps
    for file, function in steps:
        nodes = ast.walk(ast.parse((ROOT / file).read_text("utf-8")))
        assert function in {node.name for node in nodes if isinstance(node, ast.FunctionDef)}, file


def test_each_part_of_the_map_is_a_folder():
    parts = names_in_first_column("Where to make a change")
    assert parts
    for part in parts:
        assert (ROOT / part.replace("PROBLEM", "flow_splitting")).is_dir(), part


def test_each_hook_is_a_member_of_instance():
    hooks = names_in_first_column("Hooks", HOOKS_PAGE)
    assert hooks
    assert set(hooks) <= set(vars(Instance))
