from pathlib import Path

import pytest

import planner as pl
from benchmarks.support.driver import DATA

ROOT = Path(__file__).parents[2]


@pytest.fixture(scope="session")
def folder():
    return ROOT / "instances" / "heterogeneous_training"


@pytest.fixture(scope="session")
def shipped(folder):
    return lambda name, *changes: pl.load(folder / f"{name}.yaml", overrides=changes)


@pytest.fixture(scope="session")
def public():
    if not (DATA / "heterogeneous_training").is_dir():
        pytest.skip(f"public data heterogeneous_training is not in {DATA}; set PLANNER_DATA")
    return DATA / "heterogeneous_training"


@pytest.fixture
def without_pools(monkeypatch):
    """Treat profiles as if they had too many layers for pooled stages."""
    monkeypatch.setattr(
        "planner.models.heterogeneous_training.proofs.profiles.pooled.pools._MAX_ENTRIES", 0
    )
