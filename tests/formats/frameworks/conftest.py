"""The path of the script that a test writes, and its reading beside a user's own program."""

import pytest
from own_programs import command
from trainer_scripts import read


@pytest.fixture
def script(tmp_path):
    return tmp_path / "job.sh"


@pytest.fixture
def found(script):
    def configuration(source, text=None, file="fit.py", **values):
        (script.parent / file).parent.mkdir(exist_ok=True)
        (script.parent / file).write_text(source)
        script.write_text(text or command("--lora_r 8"))
        return read(script, 4, **values)[0]

    return configuration
