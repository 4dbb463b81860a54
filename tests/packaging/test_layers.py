"""The rule between the packages, and proof that its checks can fail."""

import ast
import functools
import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import grimp
import networkx as nx
import pytest

ROOT = Path(__file__).parents[2]
SOLVERS = {"pulp", "ortools", "cvxpy", "highspy", "clarabel", "scs", "osqp", "networkx"}


def forbidden_imports(folder: Path) -> list[str]:
    """Return every import below `folder` of a solver, of networkx or of scipy.optimize."""
    found = []
    for path in sorted(folder.rglob("*.py")):
        text = path.read_text(encoding="utf-8")
        if not any(name in text for name in (*SOLVERS, "scipy")):
            continue
        for node in ast.walk(ast.parse(text)):
            names = []
            if isinstance(node, ast.Import):
                names = [alias.name for alias in node.names]
            elif isinstance(node, ast.ImportFrom) and node.module:
                names = [node.module, *(f"{node.module}.{alias.name}" for alias in node.names)]
            for name in names:
                if name.split(".")[0] in SOLVERS or name.startswith("scipy.optimize"):
                    found.append(f"{path.name}: {name}")
    return found


def test_models_know_no_optimiser() -> None:
    """Evaluators and certificate checks import no solver, scipy.optimize included."""
    assert forbidden_imports(ROOT / "models") == []


@pytest.mark.parametrize(
    "line",
    ["import highspy", "from scipy import optimize", "from scipy.optimize import linprog"],
)
def test_planted_optimiser_is_found(tmp_path: Path, line: str) -> None:
    """The check above fails on a planted import."""
    (tmp_path / "planted.py").write_text(line + "\n", encoding="utf-8")
    assert forbidden_imports(tmp_path)


def lint(checkout: Path) -> subprocess.CompletedProcess[str]:
    """Run import-linter in a checkout."""
    command = [sys.executable, "-c", "from importlinter.cli import lint_imports_command as c; c()"]
    return subprocess.run(
        [*command, "--no-cache"], cwd=checkout, capture_output=True, text=True, check=False
    )


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    """A copy of the package with its configuration, links kept."""
    for package in ("planner", "models", "solvers"):
        caches = shutil.ignore_patterns("__pycache__")
        shutil.copytree(ROOT / package, tmp_path / package, symlinks=True, ignore=caches)
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    return tmp_path


@pytest.mark.exhaustive
def test_the_import_contracts_hold() -> None:
    done = lint(ROOT)
    assert done.returncode == 0, done.stdout


@pytest.mark.exhaustive
def test_planted_layer_violations_are_found(checkout: Path) -> None:
    """import-linter refuses an import upwards, a solver in models, and a module without a layer."""
    planted = {
        "models/into_solvers.py": "from planner.solvers import contract",
        "solvers/into_catalog.py": "from planner.catalog import names",
        "planner/loading/into_cli.py": "from planner.cli import main",
        "models/into_highs.py": "import highspy",
        "models/costs/into_problem.py": "from planner.models.rcpsp import plan",
        "models/rcpsp/into_other.py": "from planner.models.gossip_rates import plan",
        "planner/unlisted.py": "",
    }
    for file, line in planted.items():
        (checkout / file).write_text(line + "\n", encoding="utf-8")
    done = lint(checkout)
    assert done.returncode == 1
    assert not [file for file in planted if Path(file).stem not in done.stdout]


@functools.cache
def import_graph(package: str) -> grimp.ImportGraph:
    return grimp.build_graph(
        package, include_external_packages=True, exclude_type_checking_imports=True, cache_dir=None
    )


def import_cycles(package: str) -> list[list[str]]:
    """Return the strongly connected components of the run-time import graph."""
    imports = import_graph(package)
    edges = {name: imports.find_modules_directly_imported_by(name) for name in imports.modules}
    components = nx.strongly_connected_components(nx.DiGraph(edges))
    return sorted(sorted(modules) for modules in components if len(modules) > 1)


def test_at_most_one_small_import_cycle_and_none_in_solvers() -> None:
    cycles = import_cycles("planner")
    modules = [name for cycle in cycles for name in cycle]
    assert len(cycles) <= 1, cycles
    assert len(modules) <= 6, cycles
    assert not [name for name in modules if name.startswith("planner.solvers")]


def test_wan_verification_imports_nothing_of_the_search() -> None:
    package = "planner.models.wan_training"
    graph = import_graph("planner")
    names = ("simulation", "utilisation", "costs", "bounds", "hiding", "evaluate")
    search = {f"{package}.{name}" for name in names}
    assert search <= graph.modules
    assert not search & graph.find_modules_directly_imported_by(f"{package}.verification")


def test_planted_cycle_is_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An import inside a function counts; one for type checking does not."""
    sources = {
        "__init__": "",
        "top": "from planted import lazy, typed",
        "lazy": "def f():\n    from planted import top",
        "typed": "if TYPE_CHECKING:\n    from planted import top",
    }
    (tmp_path / "planted").mkdir()
    for name, source in sources.items():
        (tmp_path / "planted" / f"{name}.py").write_text(source + "\n", encoding="utf-8")
    monkeypatch.syspath_prepend(tmp_path)
    assert import_cycles("planted") == [["planted.lazy", "planted.top"]]


def test_every_imported_package_is_declared() -> None:
    """Except the serving engines, which load the plug-ins."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    extras = project["optional-dependencies"]
    optional = [each for name in extras.keys() - {"dev", "docs"} for each in extras[name]]
    names = {re.split(r"[<>=\[]", each)[0] for each in (*project["dependencies"], *optional)}
    declared = {name.replace("-", "_").replace("PyYAML", "yaml") for name in names}
    imported = {name.partition(".")[0] for name in import_graph("planner").modules}
    assert imported - sys.stdlib_module_names - declared == {"planner", "sglang", "vllm"}
