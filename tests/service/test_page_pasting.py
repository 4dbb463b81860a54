"""The web page in Chromium: what the editor does with pasted text."""

import json

import pytest
from browsing import click, drop, see
from serving import eventually

pytestmark = pytest.mark.exhaustive

SCRIPT = """#!/bin/bash
torchrun --nproc_per_node 2 pretrain_gpt.py --tensor-model-parallel-size 2 --bf16 \\
  --num-layers 4 --hidden-size 512 --num-attention-heads 8 --vocab-size 32000 \\
  --seq-length 1024 --micro-batch-size 1 --global-batch-size 32
"""
PROJECT = "problem: rcpsp\nresources: []\nactivities: [{name: dig, duration: 2}]\n"
LOADS = json.dumps({"logical_count": [[9, 7, 5, 3], [8, 6, 4, 2]]})


@pytest.fixture
def editor(page):
    click(page, "Paste text")
    see(page, "textarea")
    return page.locator("textarea")


def paste(page, text):
    """Paste into the editor through the clipboard, as a user does."""
    page.context.grant_permissions(["clipboard-read", "clipboard-write"])
    page.evaluate("text => navigator.clipboard.writeText(text)", text)
    page.press("textarea", "ControlOrMeta+v")


def hold_recognition(page):
    """Return a list that gets the requests to recognise a text, which wait for `continue_`."""
    held = []
    page.route("**/v1/recognise", lambda route: held.append(route))
    return held


def release(page, held):
    """Let the held request finish, and the page act on its answer."""
    # Playwright runs the handler of a route only during another of its calls.
    eventually(lambda: page.title() and held)
    with page.expect_request_finished(lambda request: request.url.endswith("recognise")):
        held[0].continue_()
    page.wait_for_timeout(200)


def asks_for_recognition(tab):
    return any(url.endswith("/recognise") for url in tab.requests)


def test_a_pasted_script_opens_its_diagnosis_and_back_returns_to_it(page, editor):
    paste(page, SCRIPT)
    click(page, "Diagnose")
    assert "--tensor-model-parallel-size 1" in see(page, ".answer pre")

    page.go_back()
    see(page, "text=Read it as a training script")
    assert editor.input_value() == SCRIPT


def test_a_faulty_instance_shows_its_error_even_if_it_quotes_a_script(page, editor, tab):
    quoted = "".join(f"# {line}\n" for line in SCRIPT.splitlines())
    paste(page, PROJECT.replace("duration", "duraton") + quoted)
    assert "duraton" in see(page, ".faults")
    assert not asks_for_recognition(tab)


def test_pasted_loads_stay_in_the_editor_and_can_be_undone(page, editor):
    held = hold_recognition(page)
    paste(page, LOADS)
    release(page, held)
    assert editor.input_value() == LOADS

    editor.press("ControlOrMeta+z")
    assert editor.input_value() == ""


def test_a_paste_keeps_the_time_limit(page, editor):
    page.click("text=More: method")
    page.get_by_label("Time limit").fill("7 s")
    paste(page, PROJECT)
    see(page, "text=No errors")
    assert page.get_by_label("Time limit").input_value() == "7 s"


def test_keystrokes_after_a_paste_are_kept(page, editor):
    held = hold_recognition(page)
    paste(page, SCRIPT)
    page.keyboard.type("# more")
    release(page, held)
    assert editor.input_value() == SCRIPT + "# more"


def test_a_user_who_has_left_the_editor_is_not_taken_to_the_diagnosis(page, editor):
    held = hold_recognition(page)
    paste(page, SCRIPT)
    page.click("text=Start page")
    see(page, ".core button")
    release(page, held)
    assert page.url.endswith("#/")


def test_without_a_connection_the_text_stays(page, editor, tab):
    page.route("**/v1/recognise", lambda route: route.abort())
    paste(page, SCRIPT)
    see(page, ".faults")
    assert editor.input_value() == SCRIPT
    assert "ERR_FAILED" in tab.messages.pop()


@pytest.mark.parametrize("content", ["text", "file"])
def test_a_draft_that_is_not_blank_stays_open(page, editor, tab, content):
    if content == "text":
        editor.fill("# mine\n")
    else:
        drop(page, "loads.csv", "1,2\n")
        see(page, ".chip:has-text('loads.csv')")
    paste(page, SCRIPT)
    see(page, "text=Read it as a training script")
    see(page, ".faults")
    assert not asks_for_recognition(tab)


def test_the_emptied_text_of_a_job_stays_open(page, client, tab):
    job = client.start(instance=PROJECT)
    page.goto(f"{client.url.rstrip('/')}/#{job.removeprefix('/v1')}")
    page.click("text=Edit the text")
    page.fill("textarea", "")
    paste(page, SCRIPT)
    see(page, ".faults")
    assert not asks_for_recognition(tab)
