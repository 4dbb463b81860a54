"""Finds the stored results of a study's cases.

A study changes its *base* instances into *variants*. A *case* is one variant with a method and a
seed, and the *store* is a database with one row per solved case.

The key of a row is the identity of its case, a digest of the loaded instance and the solver
settings. Loading every instance is slow, so a run registers the identities in the store, under a
name that is cheap to compute: a digest of the study as it was written and of the planner's version.
A registration also lists the digests of the data files (side-cars), and is valid only while these
are unchanged.
"""

import hashlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from pydantic_core import PydanticCustomError, to_json

from planner.models.base.errors import InputError
from planner.results.version import build
from planner.studies.definition.cases import Base, Case
from planner.studies.storage.earlier_rows import with_changed_figures, with_earlier_rows_verified
from planner.studies.storage.rows import Row
from planner.studies.storage.store import Store

Identities = list[tuple[str, str | None]]
"""For each case, its identity and a second key, which is shared by cases that differ only in names.
This module only stores the second key."""


@dataclass(frozen=True, slots=True)
class Registry:
    """The identities of a study's cases, as each version of the planner has registered them."""

    bases: Sequence[Base]
    cases: Sequence[Case]
    setting: Callable[[Case], object]
    """What belongs to the identity of a case besides its instance."""
    identify: Callable[[], Identities]
    """Computes the identities, which loads every variant."""

    def name(self, version: str) -> str:
        """Return the name under which a version of the planner registers this study."""
        digest = hashlib.sha256(version.encode())
        digest.update(to_json([base.data for base in self.bases]))
        limits = self.bases[0].limits  # The study's limits on metrics, which all bases share.
        if limits:
            digest.update(to_json(limits))
        for case in self.cases:
            # A variant is given by the index of its base, and its changes to that base.
            digest.update(to_json([case.variant.base, case.variant.changes, self.setting(case)]))
        return digest.hexdigest()

    def register(self, store: Store) -> Identities:
        """Return the identities, and keep them in a store that is open for writing."""
        # `build()` is the running version with a digest of its code, such as `0.2.0+3f2a9c1e`.
        identities = self._registered(store, build())
        if identities is None:
            identities = self.identify()
            files = [
                {file: content.sha256 for file, content in base.sidecars.items()}
                for base in self.bases
            ]
            labels = (case.labels for case in self.cases)
            store.register(self.name(build()), files, identities, labels)
        return identities

    def rows(self, store: Store, run_again: str) -> list[Row | None]:
        """Return each case's stored row, or `None`; `run_again` says how to replace a row.

        A release that corrects a catalog or a default gives a case a new identity. Until it is
        solved again, the case has the row that an earlier version stored for it, with a warning.
        """
        try:
            identities = self._registered(store, build()) or self.identify()
            rows = [store.row(identity) for identity, _ in identities]
        except InputError:
            # The present catalogs may make a study invalid that an earlier version has solved.
            if not any(self._registered(store, version) for version in store.versions()):
                raise
            rows = [None] * len(self.cases)

        filled = self._fill_from_other_versions(store, rows) if None in rows else set()
        readers = [self.bases[case.variant.base].read for case in self.cases]
        rows = with_earlier_rows_verified(store, rows, readers, run_again)
        return [
            with_changed_figures(row, run_again) if row and number in filled else row
            for number, row in enumerate(rows)
        ]

    def _fill_from_other_versions(self, store: Store, rows: list[Row | None]) -> set[int]:
        """Fill gaps in `rows` from the latest version that has a row; return their case numbers."""
        filled = set()
        for version in store.versions():  # The latest comes first.
            if version == build():
                continue
            identities = self._registered(store, version) or []
            for number, (identity, _) in enumerate(identities):
                if rows[number] is not None:
                    continue
                rows[number] = store.row(identity)
                if rows[number] is not None:
                    filled.add(number)
        return filled

    def _registered(self, store: Store, version: str) -> Identities | None:
        """Return the identities that a version has registered, unless a side-car has changed."""
        # `files[base]` maps each side-car to its digest. Without a registration, both are empty.
        files, identities = store.registered(self.name(version))
        try:
            has_same_files = all(
                base.read(file).sha256 == sha256
                for base, digests in zip(self.bases, files, strict=False)
                for file, sha256 in digests.items()
            )
        except PydanticCustomError:  # A side-car can no longer be read.
            return None
        return identities if has_same_files and len(identities) == len(self.cases) else None
