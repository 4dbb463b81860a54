"""File formats of other programs: importers create instances, exporters write plans."""

from planner.formats.format import Format, Target
from planner.formats.options import Options
from planner.formats.recognition import recognise
from planner.formats.registry import export_file, formats, get_format, import_file
from planner.formats.sample import Match, Sample
from planner.formats.yaml_writer import InstanceData, instance_text, write_instance

__all__ = [
    "Format",
    "InstanceData",
    "Match",
    "Options",
    "Sample",
    "Target",
    "export_file",
    "formats",
    "get_format",
    "import_file",
    "instance_text",
    "recognise",
    "write_instance",
]
