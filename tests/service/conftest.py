import pytest
from browsing import see
from serving import served

from planner.service.scheduler import QUANTA


@pytest.fixture(scope="module", autouse=True)
def workers(preloaded_workers):
    """Every study and every concurrent request takes a new worker."""


@pytest.fixture(autouse=True)
def long_quanta(monkeypatch):
    """A slow machine preempts and starves no job; tests age jobs themselves."""
    monkeypatch.setattr("planner.service.runner.NICENESS", 0)
    for kind in QUANTA:
        monkeypatch.setitem(QUANTA, kind, (1e4, 1e5))


@pytest.fixture(scope="module")
def client(tmp_path_factory):
    """A client of a server that the tests of a file share."""
    with served(tmp_path_factory.mktemp("jobs")) as client:
        yield client


@pytest.fixture
def page(tab, client):
    """The first page; at the end its console was silent, and it has asked nobody else."""
    tab.page.set_default_timeout(60_000)
    tab.page.emulate_media(reduced_motion="reduce")
    tab.page.goto(client.url)
    see(tab.page, ".cards button")
    yield tab.page
    assert tab.messages == []
    assert all(url.startswith((client.url, "data:", "blob:")) for url in tab.requests)
