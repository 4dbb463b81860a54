"""Wheel and sdist hold every package, also where a checkout has lost its symbolic links."""

import os
import shutil
import subprocess
import sys
import tarfile
import zipfile
from importlib.util import cache_from_source
from pathlib import Path

import numpy as np
import pytest
from narrow_search import NARROW_FLAGS
from pages import BLOCK, planner_commands

# Building the wheel takes several seconds.
pytestmark = pytest.mark.exhaustive

ROOT = Path(__file__).parents[2]
PACKAGES = {"planner": "planner", "models": "planner/models", "solvers": "planner/solvers"}
INSTANCE = ROOT / "instances" / "flow_splitting" / "two_flows_three_spines.yaml"


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The wheel, made from the sdist of a tree whose links are text files, as in a zip file."""
    folder = tmp_path_factory.mktemp("dist")
    tree = folder / "tree"
    for package in (*PACKAGES, "instances"):
        caches = shutil.ignore_patterns("__pycache__")
        shutil.copytree(ROOT / package, tree / package, symlinks=True, ignore=caches)
    for package in ("models", "solvers"):
        (tree / "planner" / package).unlink()
        (tree / "planner" / package).write_text(f"../{package}", encoding="utf-8")
    for file in ("pyproject.toml", "setup.py", "README.md", "LICENSE"):
        shutil.copy(ROOT / file, tree)
    # The check of build dependencies would scan the tree twice more.
    flags = ["--no-isolation", "--skip-dependency-check"]
    command = [sys.executable, "-m", "build", *flags, "--outdir", str(folder), str(tree)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "Package would be ignored" not in done.stdout + done.stderr  # pip would show it.
    (found,) = folder.glob("*.whl")
    return found


@pytest.fixture(scope="module")
def site(wheel: Path) -> Path:
    """The unpacked wheel. Modules that equal those of the checkout reuse their bytecode."""
    site = wheel.parent / "site"
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(site)
    for module in site.rglob("*.py"):
        source = ROOT / module.relative_to(site)
        compiled, copy = Path(cache_from_source(source)), Path(cache_from_source(module))
        if compiled.exists() and source.read_bytes() == module.read_bytes():
            shutil.copystat(source, module)  # Bytecode is valid for one modification time.
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(compiled, copy)
    return site


def expected_files(prefixes: dict[str, str]) -> set[str]:
    """Return every module and data file of the three packages, each under its prefix."""
    files = set()
    for package, prefix in prefixes.items():
        for folder, _, names in os.walk(ROOT / package):  # which does not follow the links
            inside = Path(prefix, Path(folder).relative_to(ROOT / package))
            for name in names:
                if "static" in inside.parts or name.endswith(
                    (".py", ".yaml", ".toml", ".json", ".html", ".typed")
                ):
                    files.add((inside / name).as_posix())
    return files


def test_the_wheel_is_one_package(wheel: Path) -> None:
    """Nothing is left out, and no package shadows a user's own module `models`."""
    inside = {name for name in zipfile.ZipFile(wheel).namelist() if ".dist-info/" not in name}
    shipped = (path for end in ("yaml", "csv") for path in ROOT.glob(f"instances/*/*.{end}"))
    assert {f"planner/{path.relative_to(ROOT)}" for path in shipped} <= inside
    code = {name for name in inside if not name.startswith("planner/instances/")}
    assert code == expected_files(PACKAGES)


def test_the_sdist_holds_the_packages_once(wheel: Path) -> None:
    """Each package lies in its own folder, with everything in it."""
    (sdist,) = wheel.parent.glob("*.tar.gz")
    with tarfile.open(sdist) as archive:
        inside = {name.partition("/")[2] for name in archive.getnames()}
    assert expected_files({package: package for package in PACKAGES}) <= inside
    assert not any(name.startswith(("planner/models/", "planner/solvers/")) for name in inside)


def test_a_deleted_module_does_not_enter_the_next_wheel(tmp_path: Path) -> None:
    """`pip install .` builds in the checkout, before and after `git pull`."""
    shutil.copy(ROOT / "setup.py", tmp_path)
    for folder in (*PACKAGES, "instances", "build/lib/planner"):
        (tmp_path / folder).mkdir(parents=True)
    (tmp_path / "planner/kept.py").touch()
    (tmp_path / "build/lib/planner/deleted.py").touch()
    flags = ["--wheel", "--no-isolation", "--skip-dependency-check"]
    subprocess.run([sys.executable, "-m", "build", *flags], cwd=tmp_path, check=True)
    (built,) = tmp_path.glob("dist/*.whl")
    with zipfile.ZipFile(built) as archive:
        assert [name for name in archive.namelist() if name.endswith(".py")] == ["planner/kept.py"]


def test_what_is_installed_solves(site: Path, tmp_path: Path) -> None:
    """The contents of the wheel alone, without the checkout, plan and verify an instance."""
    code = (
        "import sys, planner as pl; assert sys.argv[1] in pl.__file__, pl.__file__;"
        "result = pl.solve(sys.argv[2]); assert result.status == 'optimal' and pl.verify(result);"
        "from planner.service.catalogue import examples; found = examples('flow_splitting');"
        "assert any('moe_dispatch.csv' in example.files for example in found)"
    )
    command = [sys.executable, "-c", code, str(site), str(INSTANCE)]
    environment = {**os.environ, "PYTHONPATH": str(site), "PYTHONDONTWRITEBYTECODE": ""}
    subprocess.run(command, env=environment, cwd=tmp_path, check=True)


def test_the_readme_starts_from_the_wheel(site: Path, tmp_path: Path) -> None:
    """Its training commands work outside the checkout, and so does an example with a data file."""
    blocks = BLOCK.finditer((ROOT / "README.md").read_text(encoding="utf-8"))
    shell = "".join(block["body"] for block in blocks if block["language"] == "sh")
    last_use = {arguments[0]: arguments for arguments, _ in planner_commands(shell)}
    train, export = last_use["train"], last_use["export"]
    # `tests/docs` runs the whole search.
    train += [*NARROW_FLAGS, "--set=search.tensor=8", "--set=search.pipeline=4"]
    trials = ["trials", "llama-3-70b.result.json"]
    measured = ["measured", "trials", "1=150s"]  # The narrow search has a single layout.
    example = ["examples", "flow_splitting/moe_dispatch"]
    environment = {**os.environ, "PYTHONPATH": str(site), "PYTHONDONTWRITEBYTECODE": ""}
    for arguments in (train, trials, measured, export, example, ["check", "moe_dispatch.yaml"]):
        command = [sys.executable, "-m", "planner", *arguments]
        subprocess.run(command, env=environment, cwd=tmp_path, check=True, capture_output=True)
    assert "--tensor-model-parallel-size" in (tmp_path / "launch.sh").read_text(encoding="utf-8")


def test_the_plug_ins_need_numpy_alone(site: Path, tmp_path: Path) -> None:
    """After `pip install --no-deps` they are found, are off, and can plan."""
    for folder in Path(np.__file__).parents[1].glob("numpy*"):
        (tmp_path / folder.name).symlink_to(folder)
    code = """if True:
        import importlib.metadata, logging, sys
        for group in ("vllm.general_plugins", "sglang.srt.plugins"):
            (entry,) = importlib.metadata.entry_points(group=group)
            entry.load()()
        assert "numpy" not in sys.modules
        import numpy as np
        from planner.plugins.balancer import Balancer
        loads, current = np.array([[[9, 8, 2, 1]]]), np.array([[0, 1, 2, 3]])
        placement = Balancer(logging.getLogger()).place(loads, current, 2, 1, 1)
        assert loads.ravel()[placement].reshape(2, 2).sum(axis=1).tolist() == [10, 10]
    """
    command = [sys.executable, "-S", "-c", code]  # Without site-packages.
    environment = {"PYTHONPATH": os.pathsep.join([str(site), str(tmp_path)])}
    done = subprocess.run(command, env=environment, cwd=tmp_path, capture_output=True, check=False)
    assert (done.returncode, done.stderr) == (0, b"")
