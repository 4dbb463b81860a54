"""Fixtures for every folder of tests."""

import compileall
import gc
import os
import shutil
import signal
import sys
import tomllib
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest
from hypothesis import settings
from hypothesis.internal.conjecture import providers

from planner.catalog.registry import problems

DUMMY = Path(__file__).parent / "dummy_problem"

# There is a test process per core; idle threads of OpenBLAS would spin on those of the others.
os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")
# Output is wrapped to COLUMNS even in a pipe, and importing readline sets it for child processes.
os.environ["COLUMNS"] = ""

# The same examples in every run; `--hypothesis-profile default` draws new ones.
settings.register_profile("seeded", derandomize=True)
settings.load_profile("seeded")
# Hypothesis would parse every imported module of ours for constants to draw. That takes seconds,
# and makes the examples depend on which tests ran before. It has no setting for this.
providers.is_local_module_file = lambda path: False


def pytest_configure(config: pytest.Config) -> None:
    """Compile the package once, as an installer would.

    Containers often set PYTHONDONTWRITEBYTECODE; every process that a test starts would then
    compile it anew, and every run would rewrite the assertions of all tests.
    """
    sys.dont_write_bytecode = False
    if not hasattr(config, "workerinput"):
        # A shell starts background jobs with SIGINT ignored, which tests of Ctrl-C would inherit.
        signal.signal(signal.SIGINT, signal.default_int_handler)
        for package in ("models", "solvers", "planner"):
            compileall.compile_dir(config.rootpath / package, quiet=2, workers=0)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Iterator[None]:
    """Keep the collector from walking through all modules and test items again and again."""
    gc.set_threshold(50_000, 20, 100)
    try:
        return (yield)
    finally:
        gc.freeze()


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector) -> Iterator[None]:
    """Let every second xdist worker import the test modules of a folder in reverse order.

    In a fresh clone, rewriting assertions takes half of the collection. In the same order, every
    worker would rewrite every module; now it finds half of them cached by another worker.
    """
    report = yield
    worker = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
    if worker % 2 and isinstance(collector, pytest.Dir):
        modules = [node for node in report.result if isinstance(node, pytest.Module)]
        report.result = [
            modules.pop() if isinstance(node, pytest.Module) else node for node in report.result
        ]
    return report


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Restore one order of modules, which xdist requires of all its workers."""
    if "PYTEST_XDIST_WORKER" in os.environ:
        items.sort(key=lambda item: item.path.parts)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Say how to run what was skipped, in one line for each cause."""
    causes = Counter(map(_skip_advice, terminalreporter.stats.get("skipped", ())))
    if causes and not terminalreporter.hasopt("s"):
        terminalreporter.section("skipped (`pytest -rs` lists each reason)")
        for advice, count in causes.most_common():
            terminalreporter.line(f"{count:4} {advice}")
        terminalreporter.line("Longer tests run with `pytest -m exhaustive` and `pytest -m slow`.")


def _skip_advice(report: pytest.TestReport | pytest.CollectReport) -> str:
    *_, reason = report.longrepr
    if "PLANNER_DATA" in reason:
        return "for public data: set PLANNER_DATA to its folder (see CONTRIBUTING.md)"
    if report.nodeid.startswith("tests/peers/"):
        return "for other programs: `tests/peers/run --list` shows the suites that install them"
    if "Chromium" in reason:
        return "for a browser: put Chromium on the PATH"
    if "could not import" in reason or "pip install" in reason:
        return "for optional packages: `pip install -e '.[benchmarks,peers]'`"
    return "for other reasons, such as a case that does not apply"


@pytest.fixture(scope="session", autouse=True)
def lasting_workers() -> None:
    """Keep idle workers for later tests, which would start them again after a minute."""
    from planner.solvers import warm

    warm.IDLE = 3600.0


@pytest.fixture(scope="session", autouse=True)
def unhurried_advice() -> None:
    """Let searches for advice finish on a busy machine too."""
    from planner.api import advice_time

    advice_time.SEARCH_SECONDS = 3600.0


@pytest.fixture(scope="module")
def preloaded_workers() -> Iterator[None]:
    """Fork new workers with their imports done; see `fork_server`."""
    with pytest.MonkeyPatch.context() as patch:
        if sys.platform == "linux":
            from fork_server import PreloadedChild

            patch.setattr("planner.solvers.warm.Child", PreloadedChild)
        yield


@pytest.fixture(scope="module")
def dummy_problem(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """The distribution in `dummy_problem`, visible to this process and its children.

    The metadata that an installer would write go to a folder of their own on the path, so that the
    problem is found by its entry point.
    """
    # The same folder for all modules: a warm worker is reused only with the same `sys.path`.
    site = tmp_path_factory.getbasetemp() / "dummy_site"
    project = tomllib.loads((DUMMY / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    info = site / f"planner_dummy-{project['version']}.dist-info"
    info.mkdir(parents=True, exist_ok=True)
    (info / "METADATA").write_text(
        f"Metadata-Version: 2.4\nName: {project['name']}\nVersion: {project['version']}\n",
        encoding="utf-8",
    )
    points = project["entry-points"]["planner.problems"]
    lines = ["[planner.problems]", *(f"{name} = {value}" for name, value in points.items())]
    (info / "entry_points.txt").write_text("\n".join(lines) + "\n", encoding="utf-8")

    folders = [str(DUMMY), str(site)]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sys, "path", [*folders, *sys.path])
        kept = [path for path in (os.environ.get("PYTHONPATH"),) if path]
        patch.setenv("PYTHONPATH", os.pathsep.join([*folders, *kept]))
        problems.cache_clear()
        yield DUMMY
    problems.cache_clear()


@pytest.fixture(scope="module")
def moody(preloaded_workers, tmp_path_factory):
    """The dummy problem with the methods of `moody.py`, which fail or wait on demand."""
    info = tmp_path_factory.getbasetemp() / "moody_site" / "moody-1.dist-info"
    info.mkdir(parents=True, exist_ok=True)
    (info / "METADATA").write_text("Metadata-Version: 2.4\nName: moody\nVersion: 1\n")
    (info / "entry_points.txt").write_text("[planner.problems]\ndummy = moody:PROBLEM\n")
    support = DUMMY.parent / "studies" / "support"
    folders = [str(each) for each in (support, DUMMY, info.parent)]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sys, "path", [*folders, *sys.path])
        patch.setenv("PYTHONPATH", os.pathsep.join(folders), prepend=os.pathsep)
        problems.cache_clear()
        yield
    problems.cache_clear()


@pytest.fixture
def calls(tmp_path):
    """Return the first number of every case that the method was called for."""
    (tmp_path / "log").touch()
    return lambda: [int(word) for word in (tmp_path / "log").read_text().split()[::2]]


@pytest.fixture(scope="module")
def browser():
    """Headless Chromium from the PATH; per module, since Playwright holds the event loop."""
    path = next(
        filter(None, map(shutil.which, ("chromium", "chromium-browser", "google-chrome"))), None
    )
    if path is None:
        pytest.skip("no Chromium on the PATH")
    from playwright.sync_api import sync_playwright

    with sync_playwright() as playwright:
        flags = ["--disable-gpu", "--disable-quic", "--disable-background-networking"]
        chromium = playwright.chromium.launch(executable_path=path, args=flags)
        yield chromium
        chromium.close()


@pytest.fixture(scope="module")
def window(browser):
    """One window for all tabs of a module, held open by a blank one: opening it takes a second."""
    context = browser.new_context(viewport={"width": 1280, "height": 900})
    context.new_page()
    return context


@pytest.fixture
def tab(window):
    """A fresh `page`, with the `messages` of its console and the addresses of its `requests`."""
    page = window.new_page()
    tab = SimpleNamespace(page=page, messages=[], requests=[])
    page.on("console", lambda message: tab.messages.append(message.text))
    page.on("pageerror", lambda error: tab.messages.append(str(error)))
    page.on("request", lambda request: tab.requests.append(request.url))
    yield tab
    page.close()
