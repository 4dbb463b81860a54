"""Cross-field validation of a training instance; each error has a location and a suggested fix.

An instance has one of four forms: `clusters` with a `model`, whose costs are predicted; `clusters`
with measured `profiles`; `scattered` devices; or a layer `graph`. A `model` is priced by its whole
parallel layout (cost model 2, the default), or layer by layer as profiles are (`cost_model: 1`).
"""

from collections.abc import Hashable, Iterable, Iterator

from pydantic import ValidationError

from planner.models.base.errors import Issue
from planner.models.descriptions.nics import protocol_issues
from planner.models.descriptions.variants import FeatureName, Variants
from planner.models.heterogeneous_training.costs.graph import graph_bound
from planner.models.heterogeneous_training.costs.rules import prices_layouts
from planner.models.heterogeneous_training.input.fields import Fields, Model, Training
from planner.models.heterogeneous_training.input.graph_fields import MAX_CUTS, LayerGraph
from planner.models.heterogeneous_training.input.machines import Scattered
from planner.models.heterogeneous_training.validation.options import data_issues, option_issues

INPUT_ERRORS = {
    "profile-mismatch": (
        "Profiles have different layers or zero time, or a cluster has no profile.",
        "24 and 26 layers",
        "Measure the same layers on every kind of GPU.",
    ),
    "fabric-unknown": (
        "A link uses a fabric that its two clusters do not share.",
        "`fabric: eht`",
        "Name a fabric that is in the `nics` of both.",
    ),
    "choice-unsupported": (
        "A field does not apply to this kind of job description.",
        "`interleave: [2]` with `profiles`",
        "Remove it.",
    ),
    "measurement-mismatch": (
        "The plan of a measurement cannot have run on this instance.",
        "a plan for 16 GPUs in an instance with 8",
        "Add the run to the instance on which it was made.",
    ),
    "training-too-large": (
        "The job exceeds the supported size.",
        "600 layers",
        "Reduce the size that the message names.",
    ),
}

MAX_LAYERS = 512
MAX_GPUS = 1_000_000
MAX_BATCH = 100_000
MAX_DEVICES = 1_024
"""The most `scattered` devices."""
_COST_MODEL_1_FEATURES: tuple[FeatureName, ...] = ("head_size", "window")
"""The features that cost model 1 accepts. A window counts as full attention, with a warning."""
_PEAKS = {"fp8": "peak_8bit", "mxfp8": "peak_8bit", "nvfp4": "peak_4bit"}
"""By precision, the field of a GPU that gives its peak FLOP/s."""
_SOFTWARE = ("precision", "framework", "overlap_tensor", "cuda_graphs", "recompute_modules")
"""The fields of `training` that only cost model 2 prices."""
Location = tuple[str | int, ...]


def issue(code: str, loc: Location, message: str, fix: str) -> Issue:
    """Return a validation error at a location in the instance."""
    return Issue(code=code, loc=loc, message=message, fix=fix)


def find_issues(given: Fields) -> Iterator[Issue]:
    """Yield every validation error that involves several fields."""
    if given.is_normalised:
        yield issue(
            "units-physical",
            ("units",),
            "this problem needs times and sizes in physical units",
            "Remove it, and write units.",
        )
    yield from _measurement_issues(given)

    others = "clusters", "links", "model", "profiles", "training", "search", "limits", "cost_model"
    if given.scattered is not None:
        yield from _unused(given, (*others, "sailor_network", "graph"), "scattered")
        yield from _scattered_issues(given.scattered)
    elif given.graph is not None:
        yield from _unused(given, (*others, "sailor_network"), "graph")
        yield from _graph_issues(given.graph)
    else:
        yield from _job_issues(given)


def _measurement_issues(given: Fields) -> Iterator[Issue]:
    if given.measurements and (given.model is None or given.cost_model != 2):
        message = "`measurements` need a `model` under cost model 2"
        yield issue("choice-unsupported", ("measurements",), message, "Remove them.")

    for index, run in enumerate(given.measurements):
        has_time = run.step_time is not None
        if run.out_of_memory == has_time:
            message = "exactly one of `step_time` and `out_of_memory: true` is needed"
            fix = "Give the time of a run that succeeded, as in `step_time: 13 s`."
            yield issue("one-of", ("measurements", index), message, fix)


def _job_issues(given: Fields) -> Iterator[Issue]:
    for name in ("clusters", "training"):
        if not getattr(given, name):
            yield issue(
                "missing-key",
                (name,),
                f"`{name}` is missing",
                "Add it; `planner new heterogeneous_training` shows how.",
            )

    has_model = given.model is not None
    if has_model == bool(given.profiles):
        yield issue(
            "one-of",
            ("model",),
            "exactly one of `model` and `profiles` is needed",
            "Give the shape of the model, or its measured layers.",
        )
    if given.model is not None:
        yield from _at_most(("model", "layers"), given.model.layers, MAX_LAYERS, "layers")
        yield from _unused(given, ("sailor_network",), "model")

    if prices_layouts(given):
        yield from layout_issues(given)
    else:
        yield from per_layer_issues(given)

    if given.training is not None:
        yield from _at_most(
            ("training", "global_batch"),
            given.training.global_batch,
            MAX_BATCH,
            "samples (not tokens)",
        )

    yield from _cluster_issues(given)
    yield from _link_issues(given)
    if given.profiles:
        yield from _profile_issues(given)
    if given.sailor_network:
        yield from _sailor_issues(given)


def _unsupported_features(model: Model) -> Iterator[Issue]:
    """Yield an error if the model has parts whose time and memory cost model 1 cannot predict."""
    variant_fields = Variants.model_fields.keys() - {"settings"}
    if not any(getattr(model, field) for field in variant_fields):
        return  # It is a plain transformer.
    if shape_issues := list(_shape_issues(model)):
        yield from shape_issues
        return

    features = model.transformer().features
    unpriced = [each for name, each in features.items() if name not in _COST_MODEL_1_FEATURES]
    if unpriced:
        parts = ", ".join(f"{each.phrase} (`{each.field}`)" for each in unpriced)
        yield issue(
            "model-unsupported",
            ("model", unpriced[0].field),
            f"`cost_model: 1` cannot predict the time and memory of {parts}",
            "Leave `cost_model` out.",
        )


def _shape_issues(model: Model) -> Iterator[Issue]:
    try:
        model.transformer()
    except ValidationError as invalid:
        for error in invalid.errors():
            fix = error.get("ctx", {}).get("fix", "Correct the value.")
            yield issue("model-shape", ("model", *error["loc"]), error["msg"], fix)


def layout_issues(given: Fields) -> Iterator[Issue]:
    """Yield what does not go together under cost model 2."""
    assert given.model is not None
    shape_issues = list(_shape_issues(given.model))
    yield from shape_issues
    if given.training is not None and not shape_issues:
        yield from data_issues(given.training, given.model.sequence)
        yield from option_issues(given.training, given.model.transformer())
    if given.search.sharding is not None and given.search.sharded_optimizer is not None:
        yield _unsupported(("search", "sharded_optimizer"), "search.sharding")

    precision = given.training.precision if given.training else "bf16"
    if (peak := _PEAKS.get(precision)) is None:
        return
    for index, cluster in enumerate(given.clusters):
        if cluster.nodes and getattr(cluster.gpu, peak) is None:
            yield issue(
                "choice-unsupported",
                ("clusters", index, "gpu"),
                f"`{cluster.gpu.name}` has no `{peak}`, which `precision: {precision}` needs",
                f"Train in `bf16`, remove these GPUs, or give `{peak}` if they support it.",
            )


def per_layer_issues(given: Fields) -> Iterator[Issue]:
    """Yield the fields that would have no effect on `profiles` or under cost model 1."""
    beside = "profiles" if given.model is None else "cost_model: 1"
    if given.model is None:
        yield from _unused(given, ("cost_model",), beside)
    else:
        yield from _unsupported_features(given.model)

    for name in ("context", "expert", "expert_tensor", "sharding", "shard_group", "spread_stages"):
        if getattr(given.search, name) is not None:
            yield _unsupported(("search", name), beside)

    if given.training is None:
        return
    if given.training.framework == "megatron" and given.search.extra_warmup:
        yield _unsupported(("search", "extra_warmup"), "training.framework: megatron")

    # With `profiles` these fields are allowed: the measurements include them, and exports use them.
    software = _SOFTWARE if given.model is not None else ()
    for name in dict.fromkeys((*software, *given.training.fine_tuning_options)):
        if getattr(given.training, name) != Training.model_fields[name].default:
            yield _unsupported(("training", name), beside)


def _unused(given: Fields, names: Iterable[str], beside: str) -> Iterator[Issue]:
    """Yield an error for each of these fields that is set, since `beside` excludes it."""
    for name in names:
        if getattr(given, name) != Fields.model_fields[name].default:
            yield _unsupported((name,), beside)


def _unsupported(loc: Location, beside: str) -> Issue:
    return issue(
        "choice-unsupported", loc, f"this cannot be combined with `{beside}`", "Remove it."
    )


def _at_most(loc: Location, count: int, limit: int, what: str) -> Iterator[Issue]:
    if count > limit:
        yield issue(
            "training-too-large", loc, f"there are {count:,} {what}", f"Give at most {limit:,}."
        )


def _repeated(loc: Location, names: Iterable[Hashable]) -> Iterator[Issue]:
    seen = set()
    for index, name in enumerate(names):
        if name in seen:
            yield issue("name-repeated", (*loc, index), f"`{name}` appears twice", "Give it once.")
        seen.add(name)


def _cluster_issues(given: Fields) -> Iterator[Issue]:
    yield from _repeated(("clusters",), (cluster.name for cluster in given.clusters))
    yield from _at_most(
        ("clusters",), sum(cluster.gpus for cluster in given.clusters), MAX_GPUS, "GPUs"
    )
    yield from protocol_issues("clusters", (cluster.nics for cluster in given.clusters))

    hosts: set[str] = set()
    for index, cluster in enumerate(given.clusters):
        loc = "clusters", index
        yield from _repeated((*loc, "nics"), (nic.fabric for nic in cluster.nics))
        yield from _repeated((*loc, "hosts"), cluster.hosts)
        for fabric in sorted(cluster.switches.keys() - {nic.fabric for nic in cluster.nics}):
            message = f"`{cluster.name}` has no NIC on `{fabric}`"
            yield issue("missing-key", (*loc, "switches"), message, "Name a fabric of its `nics`.")

        if twice := hosts.intersection(cluster.hosts):
            yield issue(
                "name-repeated",
                (*loc, "hosts"),
                f"`{min(twice)}` is in two clusters",
                "Give it once.",
            )
        hosts.update(cluster.hosts)
        if 0 < len(cluster.hosts) < cluster.nodes:
            yield issue(
                "missing-key",
                (*loc, "hosts"),
                f"{len(cluster.hosts)} names for {cluster.nodes} nodes",
                "Name every node, or none.",
            )

        if cluster.nodes > 1 and not cluster.nics and not given.sailor_network:
            yield issue(
                "missing-key",
                loc,
                "the nodes have no network",
                "Add their NICs, such as "
                f"`nics: [{{fabric: ib, profile: NDR, count: {cluster.gpus_per_node}}}]`.",
            )
        if given.model is not None and not (cluster.gpu.peak and cluster.gpu.memory_bandwidth):
            yield issue(
                "missing-key",
                (*loc, "gpu"),
                "the speed of the GPU is missing",
                "Give `peak` and `memory_bandwidth`.",
            )


def _unknown_cluster(given: Fields, loc: Location, name: str) -> Iterator[Issue]:
    names = [cluster.name for cluster in given.clusters]
    if name not in names:
        yield issue(
            "unknown-node",
            loc,
            f"there is no cluster `{name}`",
            f"Write one of {', '.join(names)}.",
        )


def _link_issues(given: Fields) -> Iterator[Issue]:
    fabrics = {each.name: {nic.fabric for nic in each.nics} for each in given.clusters}
    # These have an issue of their own, whose fix may also give their links a fabric.
    without_nics = {each.name for each in given.clusters if each.nodes > 1 and not each.nics}

    linked_fabrics: dict[frozenset[str], set[str]] = {}
    for index, link in enumerate(given.links):
        loc = "links", index
        unknown = [
            *_unknown_cluster(given, (*loc, "a"), link.a),
            *_unknown_cluster(given, (*loc, "b"), link.b),
        ]
        if unknown:
            yield from unknown
            continue

        # A link without a `fabric` applies to all that its two clusters share.
        common = fabrics[link.a] & fabrics[link.b]
        link_fabrics = common & {link.fabric} if link.fabric else common
        earlier = linked_fabrics.setdefault(frozenset((link.a, link.b)), set())

        if link.a == link.b:
            yield issue("loop", loc, f"the link joins `{link.a}` to itself", "Name two clusters.")
        elif not link_fabrics and without_nics.isdisjoint((link.a, link.b)):
            which = f"the fabric `{link.fabric}`" if link.fabric else "any fabric"
            yield issue(
                "fabric-unknown",
                loc,
                f"`{link.a}` and `{link.b}` do not share {which}",
                "Give both clusters a NIC on the fabric of the link.",
            )
        elif link_fabrics & earlier:
            yield issue(
                "link-repeated",
                loc,
                f"`{link.a}` and `{link.b}` already have a link",
                "Give one link; it serves both directions.",
            )
        earlier |= link_fabrics


def _profile_issues(given: Fields) -> Iterator[Issue]:
    yield from _repeated(
        ("profiles",),
        (
            f"{profile.gpu}, TP {profile.tensor}, micro-batch {profile.micro_batch}"
            for profile in given.profiles
        ),
    )

    counts = [sum(layer.count for layer in each.layers) for each in given.profiles]
    yield from _at_most(("profiles",), counts[0], MAX_LAYERS, "layers")
    for index, profile in enumerate(given.profiles):
        if counts[index] != counts[0]:
            yield issue(
                "profile-mismatch",
                ("profiles", index),
                f"it has {counts[index]} layers, the first has {counts[0]}",
                "List the same layers in all.",
            )
        if not any(layer.forward + layer.backward for layer in profile.layers):
            yield issue(
                "profile-mismatch",
                ("profiles", index),
                "no layer takes any time",
                "Give the measured times.",
            )

    for index, cluster in enumerate(given.clusters):
        if not any(profile.gpu in (cluster.name, cluster.gpu.name) for profile in given.profiles):
            yield issue(
                "profile-mismatch",
                ("clusters", index),
                f"`{cluster.name}` has no profile",
                f"Add one with `gpu: {cluster.name}`.",
            )

    if max(given.search.interleave) > 1:
        yield _unsupported(("search", "interleave"), "profiles")
    if "selective" in (given.search.recompute or ()):
        yield _unsupported(("search", "recompute"), "profiles")


def _sailor_issues(given: Fields) -> Iterator[Issue]:
    """Check the options that Sailor's closed formula lacks, and the clusters of its curves."""
    yield from _unused(given, ("links",), "sailor_network")

    search = given.search
    unsupported = {
        ("search", "extra_warmup"): search.extra_warmup,
        ("search", "sharded_optimizer"): any(search.sharded_optimizer or ()),
        ("search", "recompute"): "full" in (search.recompute or ()),
        ("training", "overlap_gradients"): given.training and given.training.overlap_gradients,
    }
    for loc, is_set in unsupported.items():
        if is_set:
            yield _unsupported(loc, "sailor_network")

    for index, fit in enumerate(given.sailor_network):
        yield from _unknown_cluster(given, ("sailor_network", index, "sender"), fit.sender)
        yield from _unknown_cluster(given, ("sailor_network", index, "receiver"), fit.receiver)


def _scattered_issues(given: Scattered) -> Iterator[Issue]:
    loc = ("scattered", "regions")
    size = len(given.regions)
    yield from _repeated(loc, (region.name for region in given.regions))
    devices = sum(region.devices for region in given.regions)
    yield from _at_most(loc, devices, MAX_DEVICES, "devices")

    for index, region in enumerate(given.regions):
        missing = {other for other, rate in enumerate(region.bandwidth) if rate is None}
        if region.devices < 2:  # A single device needs no bandwidth within its region.
            missing.discard(index)

        if missing or len(region.latency) != size or len(region.bandwidth) != size:
            yield issue(
                "matrix-shape",
                (*loc, index),
                "the rows do not have one value per region",
                f"Give {size} latencies and {size} bandwidths.",
            )


def _graph_issues(given: LayerGraph) -> Iterator[Issue]:
    loc = ("graph", "layers")
    names = [layer.name for layer in given.layers]
    yield from _repeated(loc, names)
    yield from _at_most(("graph", "devices"), given.devices, 16_384, "devices")

    for index, layer in enumerate(given.layers):
        variants = (*loc, index, "variants")
        yield from _repeated(
            variants, (f"{variant.name}, TP {variant.tensor}" for variant in layer.variants)
        )
        for name in sorted(layer.inputs.keys() - names[:index]):
            fix = "List each layer after its inputs."
            yield issue(
                "unknown-node", (*loc, index, "inputs"), f"`{name}` is not an earlier layer", fix
            )
        synced = {name for variant in layer.variants for name in variant.sync}
        for name in sorted(synced - given.neighbours[layer.name].keys()):
            fix = "In `sync`, name its inputs and the layers that it feeds."
            yield issue("unknown-node", variants, f"`{name}` is not a neighbouring layer", fix)

    if not graph_bound(given):
        yield issue("profile-mismatch", loc, "no layer takes any time", "Give the measured times.")
    if len(given.cuts()) > MAX_CUTS:
        message = f"the graph can be cut in more than {MAX_CUTS} ways"
        yield issue("training-too-large", loc, message, "Merge layers of parallel branches.")
