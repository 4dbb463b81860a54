"""Which rows of a store belong to the cases of a study."""

import hashlib
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from pydantic_core import PydanticCustomError, to_json

from planner.models.base.errors import InputError
from planner.results.messages import derived_warnings
from planner.results.version import build
from planner.studies.definition.cases import Base, Case
from planner.studies.storage.rows import Row, unpack
from planner.studies.storage.store import Store

Identities = list[tuple[str, str | None]]
"""What `identify` returns."""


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
        """Return a name that changes with the identity of any case, side-cars apart."""
        found = hashlib.sha256(version.encode())
        found.update(to_json([base.data for base in self.bases]))
        if limits := self.bases[0].limits:
            found.update(to_json(limits))
        for case in self.cases:
            found.update(to_json([case.variant.base, case.variant.changes, self.setting(case)]))
        return found.hexdigest()

    def register(self, store: Store) -> Identities:
        """Return the identities, and keep them in a store that is open for writing."""
        identities = self._known(store, build())
        if identities is None:
            identities = self.identify()
            files = [
                {file: car.sha256 for file, car in base.sidecars.items()} for base in self.bases
            ]
            labels = (case.labels for case in self.cases)
            store.register(self.name(build()), files, identities, labels)
        return identities

    def rows(self, store: Store) -> tuple[list[Row | None], set[int]]:
        """Return the stored row of each case, and the numbers of the outdated ones.

        A corrected table or cost gives a case a new identity. Until it is solved again, it shows
        the row that an earlier version stored for the same study.
        """
        try:
            identities = self._known(store, build()) or self.identify()
            rows = [store.row(identity) for identity, _ in identities]
        except InputError:
            # With today's figures a variant may be invalid that was solved before.
            if not any(self._known(store, version) for version in store.versions()):
                raise
            rows = [None] * len(self.cases)
        outdated = set()
        for version in store.versions() if None in rows else ():
            if version == build():
                continue
            for number, (identity, _) in enumerate(self._known(store, version) or ()):
                if rows[number] is None and (row := store.row(identity)) is not None:
                    rows[number] = row
                    outdated.add(number)
        cases = zip(self.cases, rows, strict=True)
        return [row and self._with_warnings(store, case, row) for case, row in cases], outdated

    def _with_warnings(self, store: Store, case: Case, row: Row) -> Row:
        """Return a row that was stored without warnings with those of its plan."""
        if row.warnings is None and (document := store.document(row.id)):
            with suppress(InputError):
                result = unpack(document, self.bases[case.variant.base].read)
                return replace(row, warnings=derived_warnings(result))
        return row

    def _known(self, store: Store, version: str) -> Identities | None:
        """Return the identities that a version has registered, unless a side-car has changed."""
        files, identities = store.registered(self.name(version))
        try:
            is_same = all(
                base.read(file).sha256 == sha256
                for base, own in zip(self.bases, files, strict=False)
                for file, sha256 in own.items()
            )
        except PydanticCustomError:
            return None
        return identities if is_same and len(identities) == len(self.cases) else None
