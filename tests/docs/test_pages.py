"""What the README and the manual show works as it is written."""

import re
from dataclasses import replace
from pathlib import Path

import pytest
from pages import BLOCK, FILE_NAME, PAGES, ROOT, with_output
from repeats import ALL, repeated
from suite import folder_of

import planner as pl

LINKED = sorted({*PAGES, *ROOT.glob("*.md"), *ROOT.glob("benchmarks/**/*.md")})
QUICK = [
    "gossip_in_pytorch.md",
    "quantum_network_simulation.md",
    "flow_splitting.md",
]
"""Pages whose examples run by default. CI runs those of all pages."""
CITING_SUFFIXES = {".py", ".js", ".html", ".yaml", ".toml", ".ipynb", ".md"}
# After a colon, the path is one in another repository: `owner/name@commit:docs/page.md`.
CITED_PAGE = re.compile(r"(?<![\w:/])(?:\.\./)*((?:docs|benchmarks)/[\w/-]+\.md)(?:#([\w-]+))?")


def name_of(page):
    return page.relative_to(ROOT).as_posix()


def first_lines(text):
    """Return the line that each output begins with; later ones hold times, which vary."""
    return re.findall(r"^(?:\$ .*[^\\\n]|```text)\n(?=(.*))", text, re.MULTILINE)


@repeated("page", PAGES, quick=QUICK, in_ci=ALL, ids=name_of)
def test_examples_run_and_begin_as_shown(page):
    """`python tests/docs/pages.py` brings the output up to date."""
    assert first_lines(with_output(page)) == first_lines(page.read_text(encoding="utf-8"))


@pytest.mark.parametrize("page", PAGES, ids=name_of)
def test_no_command_stands_in_a_block_that_is_not_run(page):
    for block in BLOCK.finditer(page.read_text(encoding="utf-8")):
        if block["language"] not in ("sh", "console"):
            assert not re.search(r"^(\$ )?planner \w", block["body"], re.MULTILINE), block["body"]


@pytest.mark.parametrize(
    ("block", "error"),
    [
        ("sh\nplanner solve missing.yaml", "planner solve missing.yaml"),
        ("console\n$ planner problems  # exit 3", "planner problems"),
        ("python\nassert False, 'was run'", "was run"),
    ],
)
def test_a_wrong_example_fails(tmp_path, block, error):
    page = tmp_path / "page.md"
    page.write_text(f"```{block}\n```\n", encoding="utf-8")
    with pytest.raises(AssertionError, match=error):
        with_output(page)


@pytest.mark.parametrize(
    "problem", ["heterogeneous_training", "hierarchical_sharding", "operator_sharding"]
)
def test_the_documented_training_instance_loads_as_each_training_problem(problem, tmp_path):
    for block in BLOCK.finditer(
        (ROOT / "docs/reference/clusters_and_jobs.md").read_text(encoding="utf-8")
    ):
        if name := FILE_NAME.match(block["body"]):
            (tmp_path / name[1]).write_text(block["body"], encoding="utf-8")
    assert pl.load(tmp_path / "question.yaml", overrides={"problem": problem}).problem == problem


def test_the_readme_shows_the_instance_that_it_solves_without_a_warning():
    blocks = BLOCK.finditer((ROOT / "README.md").read_text(encoding="utf-8"))
    shown, rule = (block["body"] for block in blocks if block["language"] == "yaml")
    file = ROOT / "instances/flow_splitting/fabric.yaml"
    assert file.read_text(encoding="utf-8").startswith(shown)
    result = pl.solve(file)
    assert (result.value, result.warnings) == (pl.solve(shown).value, ())
    assert pl.solve(shown + rule).value > result.value


def test_ci_runs_the_readmes_two_commands_which_leave_the_choice_of_python_to_uv():
    """`python3` may be a version for which the solvers have no builds."""
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    install, test = re.findall(r"(?m)^python3 -m venv .*", readme)
    for command in (install, test):
        assert "pip install -q uv && .uv/bin/uv run " in command

    script = (ROOT / ".ci/run").read_text(encoding="utf-8")
    assert f"{install} || exit\n{test} || exit" in script


def anchors(page: Path) -> set[str]:
    """Return the anchors of the headings of a page, as they are made on GitHub."""
    text = re.sub(r"^```.*?^```", "", page.read_text(encoding="utf-8"), flags=re.M | re.S)
    titles = re.findall(r"^#+ (.*)$", text, re.MULTILINE)
    return {re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in titles}


@pytest.mark.parametrize("page", LINKED, ids=name_of)
def test_links_between_pages_lead_somewhere(page: Path) -> None:
    """Every relative link names a file that exists, and a heading of it."""
    text = page.read_text(encoding="utf-8")
    for link in re.findall(r"\]\(([^)\s]+)\)", re.sub(r"\$[^$]*\$|`[^`]*`", "", text)):
        if "://" in link:
            continue
        file, _, anchor = link.partition("#")
        target = (page.parent / file).resolve() if file else page
        assert target.exists(), link
        assert not anchor or anchor in anchors(target), link


@pytest.mark.parametrize(
    "folder", ["planner", "models", "solvers", "instances", "benchmarks", "docs"]
)
def test_pages_cited_by_messages_and_examples_exist(folder: str) -> None:
    """A path such as `docs/guides/studies.md#examples` names a page, and a heading of it."""
    files = (x for x in (ROOT / folder).rglob("*") if x.suffix in CITING_SUFFIXES)
    for file in files:
        for path, anchor in CITED_PAGE.findall(file.read_text(encoding="utf-8")):
            assert (ROOT / path).is_file(), f"{file} cites {path}"
            assert not anchor or anchor in anchors(ROOT / path), f"{file} cites {path}#{anchor}"


def test_the_index_links_every_page() -> None:
    index = (ROOT / "docs/README.md").read_text(encoding="utf-8")
    pages = {page.relative_to(ROOT / "docs").as_posix() for page in ROOT.glob("docs/*/*.md")}
    assert not {page for page in pages if f"({page})" not in index}


def test_outside_packages_name_their_instances_absolutely(tmp_path: Path) -> None:
    """The conformance suite takes an absolute folder as it is, others from the checkout."""
    (flow_splitting,) = (found for found in pl.problems() if found.name == "flow_splitting")
    outside = replace(flow_splitting, instances=str(tmp_path))
    assert folder_of(outside) == tmp_path
    assert folder_of(flow_splitting) == ROOT / "instances" / "flow_splitting"
