"""Input schema of the field `constraints`."""

from collections.abc import Mapping
from typing import Annotated, Any, Self

from pydantic import (
    BeforeValidator,
    Discriminator,
    Field,
    SerializerFunctionWrapHandler,
    StringConstraints,
    Tag,
    model_serializer,
    model_validator,
)

from planner.models.base.field_errors import field_error
from planner.models.base.instance import Instance
from planner.models.base.numbers import NUMBER
from planner.models.base.record import AS_TEXT, ONE_OR_MORE, Record

INPUT_ERRORS = {
    "constraint-limits": (
        "A constraint has no limit, or limits that contradict each other.",
        "`at_least: 3, at_most: 2`",
        "Give `at_most`, `at_least`, both, or only `equals`.",
    ),
}

LIMITS = ("at_least", "at_most", "equals")
MAX_FACTOR = 1e6
"""The largest absolute value of `times`."""


def _selector_form(value: object) -> str:
    """Return the tag by which pydantic validates a value of `where`."""
    if isinstance(value, Mapping | Exclusion):
        return "exclusion"
    return "labels"


def _checked_limit(value: object) -> object:
    """Refuse what cannot be a limit of any quantity, with one error for the whole union."""
    if isinstance(value, bool) or not isinstance(value, str | int | float):
        fix = "Write one number with its unit, such as `3` or `40 GiB`."
        raise field_error("quantity-syntax", f"`{str(value)[:60]}` is not a limit", fix)
    return value


Word = Annotated[str, StringConstraints(strict=True, min_length=1, max_length=200)]
Labels = Annotated[tuple[Annotated[Word, AS_TEXT], ...], Field(min_length=1), ONE_OR_MORE]
Limit = Annotated[int | float | str, BeforeValidator(_checked_limit)]


class Exclusion(Record):
    """All labels of a column but some."""

    excluded: Labels = Field(alias="not")
    """The labels to leave out."""


Selector = Annotated[
    Annotated[Labels, Tag("labels")] | Annotated[Exclusion, Tag("exclusion")],
    Discriminator(_selector_form),
]


class Term(Record):
    """One part of a weighted sum."""

    where: Mapping[str, Selector] = {}
    """The labels of this part, within those of the constraint's own `where`."""
    times: Annotated[float, Field(ge=-MAX_FACTOR, le=MAX_FACTOR), NUMBER] = 1.0
    """The factor on this part."""


class Constraint(Record):
    """A limit on a sum over one quantity of the plan. With null for its limits, it is off."""

    name: Word
    """A unique name, for answers and for paths such as `constraints[NAME].at_most`."""
    sum: Word
    """The quantity to add up."""
    where: Mapping[str, Selector] = {}
    """By column: a label, a range such as `0-15` or `gpu[00-47]`, a pattern such as `us*`, a list
    of these, or `{not: ...}`. An omitted column is summed over."""
    terms: tuple[Term, ...] = ()
    """The parts of a weighted sum."""
    for_each: Annotated[tuple[Word, ...], ONE_OR_MORE] = ()
    """Columns whose selected labels each get a sum of their own."""
    at_least: Limit | None = None
    """The lower limit, with the quantity's unit."""
    at_most: Limit | None = None
    """The upper limit, with the quantity's unit."""
    equals: Limit | None = None
    """Both limits at once."""

    @property
    def limits(self) -> dict[str, int | float | str]:
        """The limits that are not null, as written."""
        return {name: getattr(self, name) for name in LIMITS if getattr(self, name) is not None}

    @model_validator(mode="after")
    def _check_limits(self) -> Self:
        fix = "Give `at_most`, `at_least`, both, or only `equals`."
        if self.model_fields_set.isdisjoint(LIMITS):
            raise field_error("constraint-limits", f"`{self.name}` has no limit", fix)
        if self.equals is not None and len(self.limits) > 1:
            message = f"`{self.name}` has both `equals` and another limit"
            raise field_error("constraint-limits", message, fix)
        return self

    @model_serializer(mode="wrap")
    def _with_null_limit(self, serialise: SerializerFunctionWrapHandler) -> Any:
        """Keep one null, by which a constraint that is off differs from an incomplete one."""
        data = serialise(self)
        if not self.limits:
            data["at_most"] = None
        return data


def constraints_of(instance: Instance | None) -> list[Constraint]:
    """Return the constraints that are not off; an instance of any problem may be given."""
    written = getattr(instance, "constraints", ())
    # A plug-in may have a field of this name with another meaning.
    return [each for each in written if isinstance(each, Constraint) and each.limits]


def without_constraints[AnyInstance: Instance](instance: AnyInstance) -> AnyInstance:
    """Return a copy without constraints. It shares the view, unless that depends on them."""
    relaxed = instance.model_copy(update={"constraints": ()})
    relaxed._written = instance._written  # It tells the user's values from defaults.
    if "view" in vars(instance) and not instance._has_constraints_in_view:
        vars(relaxed)["view"] = vars(instance)["view"]
    return relaxed


def limit_words(constraint: Constraint) -> str:
    """Return the limits as the user wrote them, such as `at least 1 and at most 4`."""
    words = {"at_least": "at least", "at_most": "at most", "equals": "exactly"}
    return " and ".join(f"{words[name]} {limit}" for name, limit in constraint.limits.items())
