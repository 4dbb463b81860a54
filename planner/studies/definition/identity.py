"""The identity of a case: the SHA-256 digest under which a store keeps its result.

It covers the content of the case's instance, its data files, and the solver settings. Cases with
the same identity are solved once, even if they belong to different studies or runs. A change to
the digest would make users solve their stored cases again.
"""

import itertools
from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

from planner.api.interrupts import raised_afterwards
from planner.catalog import get
from planner.catalog.problem import resolve
from planner.loading.documents.document import Document
from planner.loading.migration import identifying_data
from planner.models.base.errors import InputError
from planner.models.base.instance import Instance, digest
from planner.studies.definition.cases import DESCRIPTIVE_FIELDS, Base, Case, Variant
from planner.studies.definition.variant_errors import check_variants


class Identified(NamedTuple):
    """The outcome of loading every variant of a study."""

    identities: list[tuple[str, str | None]]
    """For each case its identity, and the key that `canonical` gives its instance."""
    invalid: Mapping[Variant, InputError]
    """The invalid combinations of values that are valid in other combinations."""


def identify(
    document: Document,
    bases: Sequence[Base],
    cases: Sequence[Case],
    setting: Callable[[Case], object],
    load: Callable[[Variant], Instance],
) -> Identified:
    """Load every variant (an instance with one value of each axis), and identify the cases.

    `document` is the study file, and `bases` are its instances before any axis changes them.
    `setting` returns the solver settings of a case, such as its method and seed. Raises
    `InputError` for axis values that are valid in no combination, and for axes in conflict.
    """
    identities: list[tuple[str, str | None]] = []
    invalid: dict[Variant, InputError] = {}
    for variant, its_cases in itertools.groupby(cases, lambda case: case.variant):
        try:
            with raised_afterwards():
                instance = load(variant)
        except InputError as error:
            # The case still needs an identity: its worker meets the same error, and the refusal
            # is stored.
            invalid[variant] = error
            content = digest([repr(variant.changes), str(error)])
            canonical_key = None
        else:
            with raised_afterwards():
                content = _content_digest(instance, bases[variant.base])
            canonical_key, _ = canonical(instance)
        identities += [(digest([content, setting(case)]), canonical_key) for case in its_cases]

    check_variants(document, bases, cases, invalid)
    return Identified(identities, invalid)


def canonical(instance: Instance) -> tuple[str | None, Any]:
    """Return the canonical form of an instance, as a key and a numbering of its named items.

    Instances that differ only in names have the same key, and their numberings map a plan of one to
    the other. Both values are `None` if the problem has no canonical form for this instance.
    """
    # A problem may name a function, as `module:function`, that computes the form.
    entry_point = get(instance.problem).canonical
    if not entry_point:
        return None, None
    return resolve(entry_point)(instance) or (None, None)


def _content_digest(instance: Instance, base: Base) -> str:
    """Return the digest of an instance and its data files, without fields that change no plan."""
    data = identifying_data(instance, base.read)

    # Leave out the name, description and source, and the nested fields that the instance declares
    # irrelevant, such as `topology.protocol`.
    data = {key: value for key, value in data.items() if key not in DESCRIPTIVE_FIELDS}
    for section, name in instance._outside_identity():
        parent = data.get(section) if section else data
        if isinstance(parent, dict):
            parent.pop(name, None)
    return digest([data, instance.sidecar_digests()])
