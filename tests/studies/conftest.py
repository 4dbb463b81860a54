"""Studies of a problem whose cases take a millisecond, and fail on demand."""

import json

import pytest


@pytest.fixture
def write(moody, tmp_path):
    """Write a study over the first of the numbers, of which the two smallest are chosen."""
    numbers = {"problem": "dummy", "schema_version": 1, "name": "n", "numbers": [5, 50, 80, 60]}

    def written(firsts, pause=0, file="study.json", **keys):
        study = {"study": 1, "instance": {**numbers, "choose": 2}}
        study["axes"] = {"numbers[0]": list(firsts), **keys.pop("axes", {})}
        if "methods" not in keys:
            study |= {"methods": "moody", "options": {"log": str(tmp_path / "log"), "pause": pause}}
        (tmp_path / file).write_text(json.dumps(study | keys))
        return tmp_path / file

    return written
