"""The forms of the core problems, up to the instances that they make."""

import itertools

import pytest
import yaml

import planner as pl
from planner.api.training.question import job_fields, question
from planner.models.base.errors import InputError
from planner.models.base.measures import unit_name
from planner.service.form_requests import EarlierForm, FormBody, posed
from planner.service.forms import example, form_of_case, forms, is_hidden, visible
from planner.service.intake import load, study_of
from planner.service.settings import Settings
from planner.studies.presentation.pictures import pictures

FLOWS, TRAINING, SHARDING, EXPERTS, GOSSIP, QUANTUM = forms()
SIZING = {"Question": "Which GPUs, how many?"}
TWO_TYPES = {"Second GPU type": "A100-80G"}
SPINES = {"Spines": ["4", "8"]}
TWO_JOBS = {"Second job": "All-to-all"}
TWO_SIZES = {"GPU count": ["8", "16"]}
TWINS = ("llama-13b", "lumi", "aws_p5", "azure_nd_h100_v5", "BF16")
"""They have the figures of an example's model, cluster or published weights."""
REQUEST_LENGTH = {"Request length": "128"}
PREREQUISITES = {
    "Deadline": {"Training tokens": "1B"},
    "Cluster": {"Nodes": "2"},
    "Requests": REQUEST_LENGTH,
}
OPTIONAL = {"Deadline": "9 d", "Rate per demand": "2 Hz", "Minimum fidelity": "0.6"}


def request(problem, values):
    lists = {key: [value] if isinstance(value, str) else value for key, value in values.items()}
    return posed(problem, FormBody(values=lists)).request


def fields_of(problem):
    """Return the fields that edit the instance."""
    fields = forms()[problem].items()
    return {label: each for label, each in fields if not (each.decides or each.is_scenario)}


def content(instance):
    return instance.expanded_data() | {"name": ""}


def asked(problem, values):
    body = request(problem, values)
    return getattr(body, "study", None) or content(load(body)[0])


def other_values(label, field):
    if field.choices:
        return [choice for choice in field.choices if choice not in (field.value, *TWINS)]
    number, _, unit = field.value.partition(" ")
    return [f"{2 * float(number):g} {unit}".strip() if number else OPTIONAL.get(label, "8")]


@pytest.mark.parametrize("problem", [FLOWS, SHARDING, EXPERTS, GOSSIP, QUANTUM])
def test_a_form_with_its_defaults_gives_the_example_instance(problem):
    assert asked(problem, {}) == content(pl.load(example(problem)))


def test_a_job_is_named_after_its_subject_even_if_the_request_omits_it():
    assert "name: All-reduce\n" in request(FLOWS, {}).instance


def test_the_training_form_adds_no_gpus_to_those_of_the_first_type():
    (pool,) = asked(TRAINING, {"GPU count": "32"})["clusters"]
    assert pool["nodes"] == 32 // 8


def test_with_a_second_gpu_type_the_training_form_has_the_pools_of_its_example():
    own, expected = asked(TRAINING, TWO_TYPES), content(pl.load(example(TRAINING)))
    for pool in own["clusters"]:
        pool["name"] = pool["name"].partition("_")[0]
    assert own == expected


@pytest.mark.exhaustive
@pytest.mark.parametrize("problem", forms())
def test_every_value_changes_the_instance_or_gets_one_error_at_its_field(problem):
    fields = fields_of(problem)
    switches = {label for field in fields.values() for label in field.unless}
    contexts = [{label: x} for label in switches for x in list(fields[label].choices)[:6]]
    if problem == TRAINING:  # A third type needs a second one.
        contexts += [TWO_TYPES | context for context in contexts]
    for label, field in fields.items():
        context = next(each for each in ({}, *contexts) if label in visible(problem, each))
        context = context | PREREQUISITES.get(label, {})
        before = asked(problem, context)
        for value in other_values(label, field):
            try:
                assert asked(problem, context | {label: value}) != before, (label, value)
            except InputError as error:
                errors = [(problem, each.path) for each in error.findings]
            else:
                continue
            assert errors == [(TRAINING, label)], value  # Such as AMD beside NVIDIA GPUs.


@pytest.mark.slow
@pytest.mark.parametrize("problem", [FLOWS, GOSSIP, QUANTUM])
def test_every_combination_of_form_options_loads_and_shows_no_unused_field(problem):
    fields = forms()[problem]
    choices = {label: field.choices for label, field in fields_of(problem).items() if field.choices}
    for values in itertools.product(*choices.values()):
        case = visible(problem, dict(zip(choices, values, strict=True)))
        if any(is_hidden(fields[x].choices_unless.get(case[x], {}), case) for x in case):
            continue  # The form does not offer this combination.
        unused = tuple(path for path, _ in load(request(problem, case))[0]._unused())
        assert not [label for label in case if fields[label].path.startswith(unused)], case


def test_selecting_a_form_option_removes_the_example_fields_that_it_does_not_use():
    assert "node: 1" in request(GOSSIP, {"Algorithm": "DADAO"}).instance
    assert "node: 1" not in request(GOSSIP, {"Algorithm": "D-SGD"}).instance
    assert "swap_error" not in request(QUANTUM, {"Workload": "Random requests"}).instance
    checked_study(GOSSIP, {"Algorithm": ["DADAO", "D-SGD"]})
    checked_study(QUANTUM, {"Workload": ["Seven steady demands", "Random requests"]})


@pytest.mark.exhaustive
def test_random_requests_get_no_warning_about_the_hardware_of_the_example():
    values = {"Workload": "Random requests", "Memories": "30", "Memories per request": "2"}
    assert not pl.solve(load(request(QUANTUM, values))[0]).warnings


def checked_study(problem, values):
    """Return the study of a form, whose cases are the questions that their own forms ask."""
    body = request(problem, values)
    study = study_of(body, Settings(data="unused"))
    study.check()
    for case in study.cases:
        filled = form_of_case(problem, body.form, case.number)
        own = {label: value for label, (value,) in filled.items()}
        expected = asked(problem, visible(problem, own))
        assert content(study._instance_of(case.variant)) == expected, own
    return study


@pytest.mark.exhaustive
def test_form_fields_become_study_axes_and_interdependent_ones_share_an_axis():
    spines = {"from": "2", "to": "8", "factor": "2"}
    study = checked_study(FLOWS, {"Spines": spines, "Operation": ["All-reduce", "All-to-all"]})
    assert (len(study), study.axes["spines"]) == (6, ["2", "4", "8"])
    study = checked_study(GOSSIP, {"Network": ["Ring", "Grid"], "Workers": ["4", "5"]})
    assert study.axes["network, workers"][:2] == ["Ring, 4", "Ring, 5"]


@pytest.mark.slow
@pytest.mark.parametrize("problem", forms())
def test_two_values_in_each_of_two_adjacent_form_fields_give_four_cases(problem):
    fields = fields_of(problem)
    labels = [x for x in visible(problem, {}) if x in fields.keys() - {*SIZING, *TWO_TYPES}]
    for pair in itertools.pairwise(labels):
        if pair == ("Optimizer", "Precision"):  # No framework has 8-bit AdamW and FP8.
            continue
        values = {x: [fields[x].value, other_values(x, fields[x])[0]] for x in pair}
        if "Requests" in pair:
            values |= (
                REQUEST_LENGTH
                if "Request length" not in pair
                else {"Request length": ["64", "128"]}
            )
        assert len(checked_study(problem, values)) == 4


@pytest.mark.parametrize(
    ("problem", "values", "label"),
    [
        (FLOWS, {"Servers": "many", "Spines": "4"}, "Servers"),
        (FLOWS, {"Servers": "8", "Spines": ["4", "-1"]}, "Spines"),
        (FLOWS, {"Spines": ""}, "Spines"),
        (FLOWS, {"Spines": "1", "Failed links": "Two on one leaf"}, "Failed links"),
        (FLOWS, {"Buffer size": "1,5 GB"}, "Buffer size"),
        (FLOWS, {"Leaf-spine link rate": "400"}, "Leaf-spine link rate"),
        (FLOWS, {"Spines": {"from": "1", "to": "1000"}}, "Spines"),
        (FLOWS, {x: {"from": "1", "to": "11"} for x in ("Leaves", "Spines")}, "Spines"),
        (SHARDING, {"Nodes": "3"}, "Global batch size"),
        (TRAINING, {"GPU count": "x", "Sequence length": "512"}, "GPU count"),
        (GOSSIP, {"Workers": "8"}, "Workers"),
        (SHARDING, {"Model": "config.json"}, "Model"),
        (TRAINING, {**SIZING, "Sequence length": ["512", "1024"]}, "Sequence length"),
        (TRAINING, {"Global batch size": "0.5"}, "Global batch size"),
        (FLOWS, {"Goal": "Fewest cables"}, "Goal"),
        (FLOWS, SPINES | {"Goal": ["Fewest cables", "Fewest switches"]}, "Goal"),
        (FLOWS, SPINES | {"Total time at most": "12"}, "Total time at most"),
        (FLOWS, SPINES | {"Bus bandwidth at least": "200 ms"}, "Bus bandwidth at least"),
        (FLOWS, SPINES | {"Cables at most": "1,024"}, "Cables at most"),
        (SHARDING, {"Sequence length": ["512", "1024"], "Goal": "Fewest nodes"}, "Goal"),
        (FLOWS, {"Servers": "-3"}, "Servers"),
        (FLOWS, SPINES | {"Total time at most": "-1 ms"}, "Total time at most"),
        (FLOWS, TWO_JOBS | {"Servers of second job": "15"}, "Servers of second job"),
        (FLOWS, TWO_JOBS | {"Servers of second job": "1"}, "Servers of second job"),
        (FLOWS, TWO_JOBS | {"Buffer size of second job": "1"}, "Buffer size of second job"),
        (FLOWS, TWO_JOBS | {"Buffer size": "big"}, "Buffer size"),
        (FLOWS, SPINES | TWO_JOBS | {"Goal": "Highest bus bandwidth"}, "Goal"),
        (FLOWS, SPINES | {"Goal": "Lowest price", "Price per switch": "1"}, "Price per cable"),
        (EXPERTS, {"Requests": "2000"}, "Request length"),
        (TRAINING, TWO_SIZES | {"Duration at most": "3 d"}, "Training tokens"),
        (
            TRAINING,
            TWO_SIZES | {"Goal": "Lowest cost", "Training tokens": "1B"},
            "Price per GPU-hour",
        ),
    ],
)
def test_one_error_names_its_field(problem, values, label):
    with pytest.raises(InputError) as error:
        request(problem, values)
    assert [each.path for each in error.value.findings] == [label]


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("values", "label", "fix"),
    [
        (SIZING | {"Deadline": "3 d"}, "Training tokens", "Fill in Training tokens"),
        (SIZING | {"Up to": "4"}, "Up to", "in Up to"),
        (SIZING | {"GPU count": "2x4", "Up to": "16"}, "GPU count", "`8`"),
        ({"GPU count": "8 GPUs"}, "GPU count", "`64`"),
        (TWO_TYPES | {"GPU type": "MI300X-192G"}, "GPU type", "separately."),
        ({"Price per GPU-hour": "$2"}, "Price per GPU-hour", "`2.5`"),
        (TWO_TYPES | {"Price per GPU-hour": "2"}, "Price per GPU-hour", "every GPU type"),
    ],
)
def test_a_fix_can_be_followed_in_the_form(values, label, fix):
    with pytest.raises(InputError) as error:
        request(TRAINING, values)
    (found,) = error.value.findings
    assert found.path == label
    assert fix in found.fix


def test_a_job_is_named_after_the_first_option_selected_in_its_form():
    assert load(request(GOSSIP, {"Algorithm": "DADAO"}))[0].name == "DADAO"


RING = {"Algorithm": "D-SGD", "Network": "Ring", "Workers": "6"}
ONE_GPU = {"Model": "llama-3.2-1b", "GPU count": "1"}


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("problem", "values", "metric", "start"),
    [
        # A factor of 0.6 needs 14 rounds, each of two exchanges of 37.6 + 1 ms.
        (
            GOSSIP,
            RING | {"Link bandwidth": ["1 Gbps", "10 Gbps"]},
            "time to agree",
            "1.08 s (10 Gbps)",
        ),
        (GOSSIP, RING | {"Workers": ["6", "8"]}, "time to agree", "from 1.08 s (6 "),
        (TRAINING, ONE_GPU | {"Sequence length": ["512", "1024"]}, "throughput", "tokens/s"),
    ],
)
def test_unequal_steps_are_ranked_and_plotted_by_speed(tmp_path, problem, values, metric, start):
    study = checked_study(problem, values)
    run = study.run(workers=1, store=tmp_path / "study.db")
    assert metric in run.headline.lower()
    assert start in run.headline.partition(". ")[0]
    assert metric in pictures(run.answer)[0].title.lower()


def test_a_repeated_value_starts_no_study():
    assert request(FLOWS, {"Spines": ["4", " 4"]}) == request(FLOWS, {"Spines": "4"})


@pytest.mark.parametrize("problem", [TRAINING, SHARDING])
def test_a_sequence_length_of_8k_has_8192_tokens(problem):
    assert asked(problem, {"Sequence length": "8k"}) == asked(problem, {"Sequence length": "8192"})


def test_the_form_derives_the_rail_count_from_the_nics_per_server():
    values = {"NICs per server": "4", "NIC rate": "200 Gbit/s", "Rails": "One per NIC"}
    instance = load(request(FLOWS, values))[0]
    assert instance.topology.rails.count == 4
    assert instance.view.fabric.nic == pytest.approx(0.9 * 25e9)


def test_an_error_of_one_case_names_the_value_to_remove():
    with pytest.raises(InputError, match="Remove `12` from `Nodes`"):
        request(SHARDING, {"Nodes": ["12", "2", "32"], "Global batch size": "512"})
    with pytest.raises(InputError) as every_case:
        request(SHARDING, {"Nodes": ["2", "32"], "Global batch size": "500"})
    assert "Remove" not in str(every_case.value)


@pytest.mark.parametrize("servers", ["-3", "0"])
def test_the_fix_of_a_count_gives_its_true_minimum(servers):
    with pytest.raises(InputError, match="Give at least 1"):
        request(FLOWS, {"Servers": servers})


def test_a_second_job_takes_the_nics_of_the_last_servers():
    values = TWO_JOBS | {"NICs per server": "4", "Servers of second job": "6"}
    first, second = load(request(FLOWS, values))[0].workload.jobs
    assert (first.collective.offset, first.collective.ranks) == (0, 40)
    assert (second.collective.offset, second.collective.ranks) == (40, 24)
    assert (first.collective.operation, second.collective.operation) == ("all_reduce", "all_to_all")


def test_a_change_stays_until_an_edited_field_sets_its_value():
    changes = ["job.global_batch=256", "search.simplest_within=2%"]
    earlier = EarlierForm(form={"GPU count": ["8"]}, form_changes=changes)

    def kept(values, new=()):
        body = FormBody(values=values, changes=list(new), earlier=earlier)
        return posed(TRAINING, body).request.form_changes

    assert kept({"GPU count": ["16"]}) == changes
    assert kept({"Global batch size": ["128"]}) == changes[1:]
    assert kept({}, ["job.global_batch=64"]) == [changes[1], "job.global_batch=64"]
    with pytest.raises(InputError, match="a sizing takes only"):
        kept({"Question": [SIZING["Question"]]})


def in_a_file(problem, **changes):
    paths = {path.replace("__", "."): value for path, value in changes.items()}
    return content(pl.load(example(problem), overrides=paths))


@pytest.mark.parametrize("cluster", ["dgx_h100", "dgx_h200"])
@pytest.mark.parametrize("model", ["qwen3-30b", "deepseek-v3"])
def test_a_decoding_server_has_the_pass_of_its_requests(model, cluster):
    values = {"Model": model, "Cluster": cluster, "Requests": "2000", "Request length": "8000"}
    common = {"model__base": model, "cluster__base": cluster}
    common |= {"workload__requests": 2000, "workload__context": 8000}
    assert asked(EXPERTS, values) == in_a_file(EXPERTS, **common)

    values["Phase"] = "Decoding alone"
    common["workload__phase"] = "decode"
    for typed, tokens in (("", 2000), ("512", 512)):
        instance = load(request(EXPERTS, values | {"Tokens per pass": typed}))[0]
        assert instance.view.fields.workload.tokens_per_pass == tokens
    assert asked(EXPERTS, values) == in_a_file(EXPERTS, workload__tokens_per_pass=None, **common)


@pytest.mark.slow
def test_every_model_and_cluster_of_a_form_gives_the_instance_of_a_file():
    fields = [(SHARDING, "Model"), (SHARDING, "Cluster"), (EXPERTS, "Model"), (EXPERTS, "Cluster")]
    for problem, label in fields:
        field = forms()[problem][label]
        for name in field.choices:
            try:
                expected = in_a_file(problem, **{field.path: name})
            except InputError:
                continue
            assert asked(problem, {label: name}) == expected, name


@pytest.mark.exhaustive
@pytest.mark.parametrize("gpu", ["V100-32G", "A100-80G", "B200-180G", "MI300X-192G", "RTX-4090"])
@pytest.mark.parametrize("model", ["llama-3-8b", "mixtral-8x7b", "deepseek-v3"])
def test_the_training_form_asks_what_the_command_does(model, gpu):
    job = job_fields(batch=512, sequence=4096)
    expected = question(model, f"{gpu}:16", cluster=None, job=job, overrides=()).instance()
    assert asked(TRAINING, {"Model": model, "GPU type": gpu}) == content(expected)


def test_a_goal_takes_the_worst_of_the_failed_links():
    values = SPINES | {"Failed links": ["None", "One"]}
    assert "choose" not in yaml.safe_load(request(FLOWS, values).study)

    limits = {"Bus bandwidth at least": "200 GB/s", "Cables at most": "64"}
    body = request(FLOWS, values | limits | {"Goal": "Fewest switches"})
    assert yaml.safe_load(body.study)["choose"] == {
        "minimise": "switches",
        "at_least": {"bus_bandwidth": "200 GB/s"},
        "at_most": {"cables": 64},
        "worst_over": ["failed links"],
    }


DECISIONS = [
    (FLOWS, {"Servers": "2", "Leaves": "2", "Spines": ["1", "2"]}),
    (
        TRAINING,
        ONE_GPU | {"GPU count": ["1", "2"], "Training tokens": "1B", "Price per GPU-hour": "2"},
    ),
    (SHARDING, {"Nodes": ["4", "8"]}),
    (EXPERTS, {"Model": "qwen3-30b", "Nodes": ["1", "2"], "Spare slots": ["1", "2"]}),
    (GOSSIP, RING | {"Link bandwidth": ["1 Gbps", "10 Gbps"]}),
    (
        QUANTUM,
        {
            "Sharing": "Reservations",
            "Communication qubits": ["4", "6"],
            "Link length": ["1 km", "2 km"],
        },
    ),
    (
        QUANTUM,
        {"Workload": "Random requests", "Memories": ["30", "40"], "Memories per request": "2"},
    ),
]


@pytest.mark.exhaustive
@pytest.mark.parametrize(("problem", "values"), DECISIONS)
def test_goals_and_limits_have_the_labels_and_units_of_the_table(tmp_path, problem, values):
    table = checked_study(problem, values).run(workers=1, store=tmp_path / "study.db").table
    fields = forms()[problem]
    shown = visible(
        problem, {label: value for label, value in values.items() if isinstance(value, str)}
    )

    for label in shown.keys() - fields_of(problem).keys() - {"Goal", "Fibre cuts"}:
        _, side, metric = fields[label].path.split(".")
        series = table.compared_series(metric)
        assert label.lower() == f"{series.label} {side.replace('_', ' ')}".lower()
        assert unit_name(series.unit) == fields[label].unit
        assert None not in series.values

    for text, goal in list(fields["Goal"].choices.items())[1:]:
        (name,) = goal.values()
        if isinstance(name, dict) or (name in fields and name not in shown):
            continue
        choose = yaml.safe_load(request(problem, values | {"Goal": text}).study)["choose"]
        series = table.compared_series(*choose.values())
        assert text.lower().endswith(series.label.lower())
        assert None not in series.values


@pytest.mark.parametrize("rails", ["None", "One per NIC"])
def test_a_failed_link_spares_neither_of_two_jobs(rails):
    values = TWO_JOBS | {"Failed links": "One", "Spines": "4", "Rails": rails}
    instance, _ = load(request(FLOWS, values))
    working_uplinks = (instance.view.fabric.up > 0).sum(axis=(1, 2))
    assert working_uplinks.tolist() == [3] * 8

    with pytest.raises(InputError, match="does not apply"):
        request(FLOWS, values | {"Failed links": "Two on different leaves"})


def test_one_price_cannot_choose_between_link_rates():
    prices = {"Goal": "Lowest price", "Price per switch": "9", "Price per cable": "1"}
    with pytest.raises(InputError, match="prices would ignore"):
        request(FLOWS, prices | {"Leaf-spine link rate": ["400 Gbit/s", "800 Gbit/s"]})


def test_bf16_differs_from_the_published_weights_of_an_fp8_model():
    values = {"Model": "deepseek-v3", "Nodes": "4"}
    published = asked(EXPERTS, values)["model"]
    assert published["bytes_per_weight"] == 1
    assert asked(EXPERTS, values | {"Weights": "BF16"})["model"] != published
