"""Records read their field descriptions and build their validators on first use."""

from pydantic import ConfigDict, Field, create_model

from planner.models.base.docstrings import field_descriptions
from planner.models.base.record import Record


class Cable(Record):
    model_config = ConfigDict(use_attribute_docstrings=False)  # As on the command line.

    source: str = Field(alias="from")
    """Where it starts."""
    length: int = 1
    """In metres."""
    switch: "Switch | None" = None


class Trunk(Cable):
    length: int = 1000
    lanes: int = Field(default=1, description="Parallel fibres.")


class Switch(Record):
    cables: tuple[Cable, ...] = ()
    """What is plugged in."""


def test_a_program_finds_descriptions_where_pydantic_keeps_them():
    assert Switch.model_fields["cables"].description == "What is plugged in."


def test_descriptions_are_inherited_unless_a_field_is_declared_again():
    assert field_descriptions(Trunk) == {"from": "Where it starts.", "lanes": "Parallel fibres."}


def test_the_schema_of_a_nested_record_has_its_descriptions():
    cable = Switch.model_json_schema()["$defs"]["Cable"]
    assert cable["properties"]["length"]["description"] == "In metres."


def test_a_record_without_source_has_no_descriptions():
    model = create_model("Cell", __base__=Record, __module__="notebook", size=(int, 1))
    assert field_descriptions(model) == {}


def test_records_may_refer_to_each_other():
    switch = Switch.model_validate({"cables": [{"from": "a", "switch": {}}]})
    assert switch.cables[0].switch == Switch()
