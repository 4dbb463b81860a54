"""`-o` never overwrites an input, and handles pipes, links and full disks."""

import json
import os
import stat
import subprocess
import sys
import threading
from pathlib import Path

import numpy as np
import pytest

import planner as pl
from planner.cli import failures

FULL = Path("/dev/full")


@pytest.mark.parametrize("name", ["numbers.yaml", "link.yaml", "./numbers.yaml"])
def test_solve_never_replaces_its_instance(planner, instance: Path, name: str) -> None:
    Path("link.yaml").symlink_to(instance)
    before = instance.read_bytes()
    done = planner("solve", instance, "-o", name)
    assert done.exit_code == 2
    assert "file-is-input" in done.stderr
    assert instance.read_bytes() == before


def test_solve_never_replaces_the_previous_result(planner, instance: Path, result: Path) -> None:
    """Asked to, it refuses; by default it chooses another name."""
    before = result.read_bytes()
    assert planner("solve", instance, "--previous", result, "-o", result).exit_code == 2
    done = planner("solve", instance, "--previous", result)
    assert done.exit_code == 0
    assert "saved numbers.2.result.json" in done.stderr
    assert result.read_bytes() == before


@pytest.fixture
def long_instance(instance: Path) -> Path:
    """An instance in JSON, whose plan has more entries than a result holds itself."""
    values = {"problem": "dummy", "schema_version": 1, "name": "many", "choose": 12_000}
    path = instance.with_name("many.json")
    path.write_text(json.dumps({**values, "numbers": list(range(13_000))}), encoding="utf-8")
    return path


@pytest.mark.exhaustive
def test_a_second_solve_may_overwrite_its_own_result_and_npz(planner, long_instance: Path) -> None:
    words = ["solve", long_instance, "-o", "many.res"]
    for _ in range(2):
        done = planner(*words)
        assert done.exit_code == 0, done.stderr
        assert "many.npz" in done.stderr
    assert planner("verify", "many.res").exit_code == 0
    planner("solve", long_instance, "-o", "first.json")
    for _ in range(2):
        assert planner(*words, "--previous", "first.json").exit_code == 0


def test_arrays_stay_inline_if_their_npz_would_replace_a_sidecar(
    planner, long_instance: Path
) -> None:
    values = json.loads(long_instance.read_text("utf-8"))
    np.savez("many.npz", numbers=np.array(values.pop("numbers")))
    values["table"] = {"file": "many.npz"}
    long_instance.write_text(json.dumps(values), encoding="utf-8")
    before = Path("many.npz").read_bytes()
    for _ in range(2):
        assert planner("solve", long_instance, "-o", "many.res").exit_code == 0
        assert planner("verify", "many.res").exit_code == 0
    assert Path("many.npz").read_bytes() == before


@pytest.mark.exhaustive
def test_the_npz_of_an_input_result_is_not_overwritten(planner, long_instance: Path) -> None:
    assert planner("solve", long_instance, "-o", "old.json").exit_code == 0
    before = Path("old.npz").read_bytes()
    solve = ["solve", long_instance, "--previous", "old.json", "-o", "old.txt"]
    for words in (solve, ["export", "plan-json", "old.json", "-o", "old.txt"]):
        assert "[file-is-input]" in planner(*words).stderr
    assert Path("old.npz").read_bytes() == before
    # Only files that would be written count: this format writes no `.npz`.
    assert planner("export", "table", "old.json", "-o", "old.csv").exit_code == 0


def test_a_pipe_receives_the_whole_result_without_a_sidecar(planner, instance: Path) -> None:
    os.mkfifo("pipe")
    read: list[str] = []
    reader = threading.Thread(target=lambda: read.append(Path("pipe").read_text("utf-8")))
    reader.start()
    done = planner("solve", instance, "-o", "pipe")
    reader.join(10)
    assert done.exit_code == 0
    assert json.loads(read[0])["status"] == "optimal"
    assert stat.S_ISFIFO(Path("pipe").stat().st_mode)
    assert sorted(path.name for path in Path().iterdir()) == ["numbers.yaml", "pipe"]


def test_folder_is_refused(planner, instance: Path) -> None:
    Path("plans").mkdir()
    assert planner("solve", instance, "-o", "plans").exit_code == 2
    assert Path("plans").is_dir()


def test_writing_through_a_symlink_keeps_the_link(planner, instance: Path) -> None:
    Path("link.json").symlink_to("plan.json")
    assert planner("solve", instance, "-o", "link.json").exit_code == 0
    assert Path("link.json").is_symlink()
    assert json.loads(Path("plan.json").read_text("utf-8"))["status"] == "optimal"


@pytest.mark.parametrize("name", ["-", "/dev/stdout"])
def test_a_dash_as_output_writes_to_stdout(
    planner, instance: Path, result: Path, name: str
) -> None:
    solved = planner("solve", instance, "-o", name)
    assert json.loads(solved.stdout)["status"] == "optimal"
    assert solved.stderr == ""
    exported = planner("export", "plan-json", result, "-o", name)
    assert json.loads(exported.stdout)["kind"] == "explicit"
    assert "problem: dummy" in planner("new", "dummy", "-o", name).stdout
    assert not Path("-").exists()


@pytest.mark.exhaustive
@pytest.mark.skipif(not FULL.exists(), reason="needs the device /dev/full")
@pytest.mark.parametrize("words", [["problems"], ["problems", "--json"], ["--help"]], ids=" ".join)
def test_a_full_stdout_exits_1_with_one_line(words: list[str]) -> None:
    with FULL.open("wb") as full:
        command = [sys.executable, "-m", "planner", *words]
        done = subprocess.run(command, stdout=full, stderr=subprocess.PIPE, text=True, check=False)
    assert done.returncode == 1
    assert done.stderr == "error: the output cannot be written: No space left on device.\n"


def test_a_closed_stdout_gives_a_one_line_error() -> None:
    line = f'exec "{sys.executable}" -m planner problems >&-'
    done = subprocess.run(["sh", "-c", line], capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert done.stderr == "error: the output cannot be written: stdout is closed.\n"


def test_a_full_disk_exits_1_and_still_shows_the_result(
    planner, instance: Path, monkeypatch
) -> None:
    def full(number: int) -> None:
        raise OSError(failures.UNWRITABLE[0], "No space left on device")

    monkeypatch.setattr("os.fsync", full)
    done = planner("solve", instance)
    assert done.exit_code == 1
    assert done.stderr.splitlines()[-1].startswith("error: [disk-full] ")
    assert "optimal" in done.stdout
    assert [path.name for path in Path().iterdir()] == ["numbers.yaml"]


def test_an_export_replaces_neither_a_table_of_its_instance_nor_a_file_of_an_option(planner):
    table = "from,to,size\nhost0,host1,1 GB\n"
    Path("flows.csv").write_text(table)
    Path("addresses.csv").write_text("mine")
    Path("two.yaml").write_text(
        "problem: flow_splitting\n"
        "topology: {kind: leaf_spine, leaves: 2, spines: 2, hosts_per_leaf: 1, link_rate: 1 Gbps}\n"
        "workload: {routes: per_target, flows: {file: flows.csv}}\n"
    )
    pl.solve("two.yaml").save("two.json")

    assert "file-is-input" in planner("export", "lp", "two.yaml", "-o", "flows.csv").stderr
    words = ["-o", "addresses.csv", "--option", "addresses=addresses.csv"]
    assert "file-is-input" in planner("export", "frr-policy", "two.json", *words).stderr
    assert (Path("flows.csv").read_text(), Path("addresses.csv").read_text()) == (table, "mine")
