"""The web page in Chromium: model files, launch files, sizing and diagnosis of training jobs."""

import csv
import json
import re

import pytest
from browsing import click, drop, fill, revisit, saved, see
from serving import (
    CONFIG,
    SFT,
    eventually,
)


def drop_and_hold_the_check(page, config, route="forms/*"):
    """Drop a config.json, and return the request that checks it, which waits for `continue_`."""
    held = []
    page.route(f"**/v1/{route}", lambda request: held.append(request), times=1)
    drop(page, "config.json", json.dumps(config))
    # Playwright runs the handler of a route only during another of its calls.
    eventually(lambda: page.title() and held)
    return held[0]


def pick_model(page, name, config):
    with page.expect_file_chooser() as chooser:
        click(page, "Use a Hugging Face config.json")
    content = json.dumps(config).encode()
    chooser.value.set_files({"name": name, "mimeType": "application/json", "buffer": content})


@pytest.mark.exhaustive
def test_dropping_a_config_json_leads_to_a_downloadable_megatron_script(page, tmp_path):
    check = drop_and_hold_the_check(page, CONFIG)
    assert page.get_by_label("Model", exact=True).input_value() == "llama.json"
    fill(page, {"GPU type": "A100-80G", "GPU count": "4"})
    page.get_by_label("Global batch").fill("32")
    page.get_by_label("Sequence length").fill("1024")
    click(page, "Solve")  # The check of the file is still pending.
    check.continue_()
    file = saved(page, "text=Download the Megatron launch file", tmp_path)
    script = file.read_text()
    assert (file.name, script.splitlines()[0]) == ("llama.megatron.sh", "#!/bin/sh")
    for words in ("torchrun", "--num-layers 4 ", "--global-batch-size 32 ", "--seq-length 1024 "):
        assert words in script
    headline = see(page, ".answer h2")
    assert "1 node of 4 A100-80G" in see(page, ".look")
    page.click("text=Start page")
    assert headline in see(page, ".recent a")


@pytest.mark.exhaustive
def test_the_form_shows_the_notes_and_errors_of_the_latest_model_file(page, tab):
    earlier_check = drop_and_hold_the_check(page, CONFIG | {"hidden_size": "x"})
    drop(page, "config.json", json.dumps(CONFIG | {"quantization_config": {"quant_method": "fp8"}}))
    assert "quantization_config" in see(page, "form .warning")
    earlier_check.continue_()
    fill(page, {"GPU count": "4"})
    assert page.locator(".trouble").count() == 0
    assert page.locator("form .warning").count() == 1

    drop(page, "config.json", json.dumps(CONFIG | {"model_type": "novel"}))
    assert "novel is not known" in see(page, "form .trouble")
    assert "422" in tab.messages.pop()
    assert page.locator("form .warning").count() == 0
    fill(page, {"GPU count": "8"})
    page.wait_for_selector(".trouble", state="detached")


@pytest.mark.exhaustive
def test_a_model_file_picked_beside_a_result_changes_only_the_model(page, tab, tmp_path):
    page.click("text=LLM training on")
    for _ in range(2):  # The same file keeps its name.
        with page.expect_response("**/v1/forms/*"):
            pick_model(page, "config.json", CONFIG)
        page.reload()
        assert page.get_by_label("Model", exact=True).input_value() == "llama.json"
    fill(page, {"GPU count": "2", "Global batch size": "32"})
    click(page, "Solve")
    see(page, ".change .ask")
    pick_model(page, "generation_config.json", {"do_sample": True})
    assert "nor a model description" in see(page, "#Model-hint .trouble")
    assert "422" in tab.messages.pop()
    deeper = CONFIG | {"num_hidden_layers": 6, "quantization_config": {"quant_method": "fp8"}}
    pick_model(page, "config.json", deeper)
    assert "quantization_config" in see(page, ".change .warning")
    click(page, "Solve again")
    assert see(page, ".edits:has(tr)") == "Model" + "llama.json" + "llama-2.json"

    script = saved(page, "text=Download the Megatron launch file", tmp_path).read_text()
    assert "--num-layers 6 " in script
    assert "--global-batch-size 32 " in script
    assert not any(url.endswith("/recognise") for url in tab.requests)


@pytest.mark.exhaustive
def test_a_model_file_dropped_on_another_form_opens_the_training_form(page):
    page.click(".core button:has-text('Gossip')")
    see(page, "form.ask")
    check = drop_and_hold_the_check(page, CONFIG, "recognise")
    see(page, "text=Reading the file")
    check.continue_()
    assert page.get_by_label("Model", exact=True).input_value() == "llama.json"


@pytest.mark.slow
def test_a_job_that_does_not_fit_can_switch_to_qlora_export_to_trl_and_change_gpus(page, tmp_path):
    page.set_viewport_size({"width": 360, "height": 800})
    page.click("text=LLM training on")
    fill(page, {"Model": "llama-3-8b", "GPU count": "1"})
    click(page, "Solve")
    see(page, ".answer h2:has-text('does not fit')")
    page.click(".look button:has-text('QLoRA')")
    file = saved(page, "text=Download the TRL launch file", tmp_path)
    assert "load_in_4bit: true" in file.read_text()
    assert f"--config {file.name} " in file.read_text()
    page.get_by_label("GPU type").select_option("A100-80G")
    page.get_by_label("Count").fill("2")
    page.get_by_label("Price").fill("1.5")
    click(page, "Plan again and compare")
    see(page, ".comparison")
    assert re.search("Train on 2 GPUs.*Cost.*1.5 per A100-80G", see(page, ".answer"))
    assert re.search("on 2 A100-80G.*QLoRA", see(page, ".look:not(.answer)"))


@pytest.mark.slow
def test_the_sizing_form_recommends_a_gpu_count_and_opens_its_report(page):
    page.click("text=LLM training on")
    fill(page, {"Question": "Which GPUs, how many?", "Model": "llama-3-8b", "GPU count": "1"})
    fill(page, {"Up to": "4", "Training method": "LoRA"})
    fill(page, {"Price per GPU-hour": "2", "Training tokens": "1B", "Deadline": "32 h"})
    click(page, "Solve")
    with page.expect_popup() as report:
        page.click("text=Open the report")
    assert "2 H100-80G" in see(page, ".answer h2")
    assert "1B tokens within 32 h" in see(report.value, "h1")
    for view in (page, report.value):
        view.set_viewport_size({"width": 360, "height": 800})
        see(view, "td[data-label=layout]")
        assert view.eval_on_selector("div:has(> table)", "x => x.scrollWidth <= x.clientWidth")
    page.click("tr[aria-current]:has-text('2 H100-80G')")
    see(page, "text=Download the TRL launch file")


@pytest.mark.slow
def test_a_diagnosis_asks_for_variables_and_accepts_linked_files(page, tab):
    script = """torchrun --nproc_per_node 2 pretrain_gpt.py --tensor-model-parallel-size $TP --bf16
        --num-layers 4 --hidden-size 512 --num-attention-heads 8 --vocab-size 32000
        --seq-length 1024 --micro-batch-size 1 --global-batch-size 32"""
    click(page, "Paste text")
    page.fill("textarea", " ".join(script.split()))
    page.click("text=Read it as a training script")
    click(page, "Diagnose")
    page.get_by_label("TP", exact=True).fill("2")
    assert "422" in str(tab.messages.pop())
    click(page, "Diagnose")
    assert "--tensor-model-parallel-size 1" in see(page, ".answer pre")

    drop(page, "sft.yaml", SFT)
    see(page, "h1:text('sft.yaml')")
    zero = "distributed_type: DEEPSPEED\nnum_processes: 2\ndeepspeed_config: {zero_stage: 3}\n"
    drop(page, "launch.yaml", zero)
    see(page, ".chip:text('launch.yaml')")
    click(page, "Diagnose")
    assert re.search("2 H100-80G.*ZeRO-3", see(page, ".answer"))
    assert see(page, ".answer h2").startswith("Read as SFT, sft.yaml ")
    assert see(page, ".answer").count("names no trainer") == 1
    page.click("text=Open the result")
    see(page, "text=Download the TRL launch file")


@pytest.mark.exhaustive
def test_unsolved_edits_of_a_training_file_survive_reload_and_back(page, client):
    question = {"model": "qwen3-1.7b", "gpus": "H100:1", "batch": 8, "sequence": 512}
    job = client.start(instance=client.post("/v1/training", json=question).json()["instance"])
    page.goto(f"{client.url.rstrip('/')}/#{job.removeprefix('/v1')}")
    fill(page, {"Global batch size": "24"})
    revisit(page)
    assert page.get_by_label("Global batch size").input_value() == "24"


@pytest.mark.exhaustive
def test_planning_again_lists_only_the_values_that_changed(page, client):
    question = {"model": "qwen3-1.7b", "gpus": "H100:1", "batch": 8, "sequence": 512}
    job = client.start(instance=client.post("/v1/training", json=question).json()["instance"])
    page.goto(client.url + job.replace("/v1", "/#"))
    fill(page, {"Global batch size": "16"})
    click(page, "Plan again and compare")
    assert see(page, ".edits:has(tr)") == "job.global_batch" + "8" + "16"


@pytest.mark.exhaustive
def test_a_sizing_keeps_to_the_chosen_gpu_type_and_its_table_has_the_verdict(page, tmp_path):
    page.click("text=LLM training on")
    assert page.get_by_label("Second GPU type", exact=True).input_value() == "None"
    fill(page, {"Question": "Which GPUs, how many?", "Model": "llama-3.2-1b", "GPU count": "1"})
    fill(page, {"Up to": "2", "Global batch size": "8", "Sequence length": "512"})
    click(page, "Solve")

    with saved(page, "text=Download the table", tmp_path).open(encoding="utf-8-sig") as file:
        verdicts = {row["GPUs"]: row["verdict"] for row in csv.DictReader(file)}
    assert list(verdicts) == ["1 H100-80G", "2 H100-80G"]
    (chosen,) = (size for size, verdict in verdicts.items() if verdict == "chosen")
    assert chosen in see(page, "tr[aria-current]")
