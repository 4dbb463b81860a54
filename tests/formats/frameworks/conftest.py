"""The path of the script that a test writes."""

import pytest


@pytest.fixture
def script(tmp_path):
    return tmp_path / "job.sh"
