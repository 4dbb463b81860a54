"""The OpenAPI document: what client generators need, and the checks of schemathesis."""

import re
import subprocess
import sys
from collections import Counter

import pytest
from serving import CHAIN, FIRST

# To the schema an instance is any text; one with faults is rightly answered with 422.
CONFIGURATION = """
[checks.positive_data_acceptance]
expected-statuses = ["2xx", "404", "409", "422"]

# An event stream is documented as one string, which generated clients need. Schemathesis takes
# that for the schema of each parsed event instead.
[[operations]]
include-path-regex = "/events$"
checks.response_schema_conformance.enabled = false
"""
OF_A_JOB = """
[[operations]]
include-name-regex = "^(GET|POST) /v1/{}/"
parameters = {{ "path.id" = "{}", "path.format" = "table", "path.name" = "schedule" }}
"""


@pytest.mark.exhaustive
def test_every_response_body_has_a_schema(client):
    for path, operations in client.get("/v1/openapi.json").json()["paths"].items():
        for operation in operations.values():
            for response in operation["responses"].values():
                for media_type, body in response.get("content", {}).items():
                    assert body.get("schema"), (path, media_type)


def test_the_page_of_the_api_has_every_route_and_links_only_to_itself(client):
    page = client.get("/docs").text
    for path, operations in client.get("/v1/openapi.json").json()["paths"].items():
        assert all(f">{method.upper()} {path}<" in page for method in operations)
    assert "<code>limit</code> <small>(integer; default <code>100</code>)" in page

    assert set(re.findall('href="#(.*?)"', page)) <= set(re.findall('id="(.*?)"', page))
    assert not re.search('(href|src)="(http|//)|<script', page)


def test_no_two_schemas_would_generate_the_same_class(client):
    schemas = client.get("/v1/openapi.json").json()["components"]["schemas"]
    titles = Counter(schema.get("title", name) for name, schema in schemas.items())
    assert [title for title, count in titles.items() if count > 1] == []


def check_with_schemathesis(client, folder, phases, configuration):
    (folder / "schemathesis.toml").write_text(configuration)
    words = [f"--phases={phases}", "--max-examples=15", "--request-timeout=60", "--seed=1"]
    run = [sys.executable, "-c", "from schemathesis.cli import schemathesis as s; s()", "run"]
    run += [f"{client.url}/v1/openapi.json", *words, "--suppress-health-check=too_slow"]
    done = subprocess.run(
        [*run, "--no-color"], cwd=folder, capture_output=True, text=True, check=False
    )
    sys.stdout.write(done.stdout + done.stderr)
    assert done.returncode == 0


@pytest.mark.slow
def test_schemathesis_has_no_finding_in_single_requests(client, tmp_path):
    study = client.start("studies", study=1, instance=CHAIN, axes={FIRST: [1, 2]})
    jobs = {"solves": client.start(instance=CHAIN), "studies": study}
    known = (OF_A_JOB.format(route, client.ended(job)["id"]) for route, job in jobs.items())
    configuration = CONFIGURATION + "".join(known)
    check_with_schemathesis(client, tmp_path, "examples,coverage,fuzzing", configuration)


@pytest.mark.slow
def test_schemathesis_has_no_finding_in_sequences_of_requests(client, tmp_path):
    # A configured id would replace that of the job which the sequence has just created.
    check_with_schemathesis(client, tmp_path, "stateful", CONFIGURATION)
