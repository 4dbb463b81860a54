"""The parts of a SeQUeNCe topology file that planning needs, with SeQUeNCe's defaults.

    {"nodes": [{"name": "a", "type": "QuantumRouter", "memo_size": 4, "template": "router"}, ...],
     "templates": {"router": {"MemoryArray": {"fidelity": 0.95, "coherence_time": 1}}},
     "qconnections": [{"node1": "a", "node2": "b", "distance": 1000, "attenuation": 0.0002}],
     "cconnections": [{"node1": "a", "node2": "b", "delay": 5000000}]}

Distances are in metres, attenuation in dB/m, delays in picoseconds and coherence times in seconds.
"""

import math
from collections.abc import Mapping
from typing import Annotated, Any, Literal

from pydantic import BaseModel, ConfigDict, Field, model_validator

from planner.formats.accounting import note
from planner.formats.source import Source
from planner.loading.words import printable

Probability = Annotated[float, Field(gt=0, le=1)]
Distance = Annotated[float, Field(ge=0, le=1e8)]
Attenuation = Annotated[float, Field(ge=0)]
Memories = Annotated[int, Field(ge=0, le=10_000)]

PICOSECONDS = 10**12
DEGRADATION = 0.95
"""The default d in a swap's fidelity d F1 F2, for input fidelities F1 and F2. It is fixed in
SeQUeNCe 0.8."""

_FIX = "Correct it as in a topology file that SeQUeNCe's `RouterNetTopo` loads."


class _Part(BaseModel):
    model_config = ConfigDict(extra="ignore", allow_inf_nan=False, coerce_numbers_to_str=True)

    @model_validator(mode="before")
    @classmethod
    def _omit_nulls(cls, values: Any) -> Any:
        if not isinstance(values, dict):
            return values
        return {key: value for key, value in values.items() if value is not None}


class Memory(_Part):
    """Parameters of a `MemoryArray`."""

    fidelity: float = Field(default=0.85, ge=0.25, le=1)
    frequency: float = Field(default=80e6, ge=0)
    """Excitations per second; 0 means no limit."""
    efficiency: Probability = 1.0
    coherence_time: float = -1.0
    """Unlimited unless positive."""
    cutoff_ratio: float = Field(default=1.0, gt=0)
    """The age at which a pair is discarded, as a multiple of `coherence_time`."""
    cutoff_flag: bool = True
    """Whether pairs are discarded at that age."""
    decoherence_errors: tuple[float, ...] = ()
    """The shares of the Pauli errors X, Y and Z."""

    @property
    def depolarising_time(self) -> float:
        """The time constant of Bell-diagonal states in seconds, which no cutoff changes."""
        # Pauli errors occur at the rate 1 / `coherence_time`, and are 3/4 of all depolarisations.
        return 0.75 * self.coherence_time if self.coherence_time > 0 else math.inf

    def lifetime(self, is_bell_diagonal: bool) -> float:
        """Return the seconds that a stored pair lasts: the depolarising time, or an earlier cutoff.

        SeQUeNCe lets pairs decay only if it represents them as Bell-diagonal states.
        """
        if self.coherence_time <= 0:
            return math.inf

        decay = self.depolarising_time if is_bell_diagonal else math.inf
        cutoff = self.cutoff_ratio * self.coherence_time if self.cutoff_flag else math.inf
        return min(decay, cutoff)


class Detector(_Part):
    """A photon detector."""

    efficiency: Probability = 0.9
    dark_count: float = Field(default=0.0, ge=0)
    count_rate: float = Field(default=25e6, gt=0)
    time_resolution: float = Field(default=150.0, gt=0)


class Measurement(_Part):
    """The Bell-state measurement at the midpoint of a link."""

    detectors: tuple[Detector | None, ...] = ()
    success_rate: Probability = 0.5


class Swapping(_Part):
    """Entanglement swapping at a router."""

    swapping_success_prob: Probability = 1.0
    swapping_degradation: Probability = DEGRADATION


class Template(_Part):
    """Hardware parameters that several nodes share."""

    memory: Memory = Field(default=Memory(), alias="MemoryArray")
    swapping: Swapping = Field(default=Swapping(), alias="EntanglementSwapping")
    encoding_type: Literal["single_atom", "single_heralded"] = "single_atom"
    single_atom: Measurement = Field(default=Measurement(), alias="SingleAtomBSM")
    single_heralded: Measurement = Field(default=Measurement(), alias="SingleHeraldedBSM")


class Node(_Part):
    """A router or a midpoint station."""

    name: str
    type: str
    memo_size: Memories | None = None
    gate_fidelity: Probability = 1.0
    measurement_fidelity: Probability = 1.0
    template: str | None = None


class QuantumConnection(_Part):
    """Two routers with an implied station halfway between them."""

    node1: str
    node2: str
    distance: Distance
    attenuation: Attenuation
    type: Literal["meet_in_the_middle"] = "meet_in_the_middle"
    seed: Any = 0
    template: str | None = None


class QuantumChannel(_Part):
    """The fibre from a router to a station."""

    source: str
    destination: str
    distance: Distance
    attenuation: Attenuation


class Classical(_Part):
    """A classical fibre. A `delay` that is not positive stands for `distance` over light speed."""

    delay: float = -1.0
    distance: Distance = 1000.0


class ClassicalConnection(Classical):
    """A classical fibre in both directions."""

    node1: str
    node2: str


class ClassicalChannel(Classical):
    """A classical fibre in one direction."""

    source: str
    destination: str


class RoundTrips(_Part):
    """Round-trip times between all nodes, as the files of SeQUeNCe's GUI and paper give them."""

    type: Literal["RT"] = "RT"
    labels: tuple[str, ...] = ()
    table: tuple[tuple[Annotated[float, Field(ge=0)], ...], ...] = ()


class TopologyFile(_Part):
    """A whole file."""

    nodes: tuple[Node, ...]
    templates: Mapping[str, Template] = {}
    qconnections: tuple[QuantumConnection, ...] = ()
    qchannels: tuple[QuantumChannel, ...] = ()
    cconnections: tuple[ClassicalConnection, ...] = ()
    cchannels: tuple[ClassicalChannel, ...] = ()
    cchannels_table: RoundTrips = RoundTrips()
    cconnections_table: RoundTrips = RoundTrips()
    formalism: Literal["ket_vector", "density_matrix", "bell_diagonal"] | None = None
    """How SeQUeNCe represents quantum states."""

    @property
    def is_bell_diagonal(self) -> bool:
        """Whether states are Bell-diagonal: by `formalism`, else as single-heralded links need."""
        if self.formalism:
            return self.formalism == "bell_diagonal"
        templates = self.templates.values()
        return any(template.encoding_type == "single_heralded" for template in templates)

    def template(self, name: str | None) -> Template:
        """Return a template; like SeQUeNCe, take the defaults if the file does not define it."""
        return self.templates.get(name or "", Template())


def parse(file: Source) -> TopologyFile:
    """Return a topology file, or the topology inside our own export; raises `InputError`."""
    # Keys that are no field of a class above are reported as unused. `named` exempts the one level
    # below `templates`, whose keys are names that users choose.
    known_keys = ["topology"]
    for part in _Part.__subclasses__():
        known_keys += [field.alias or name for name, field in part.model_fields.items()]
    values = file.json(_FIX, known_keys, named={"templates": 1})

    if isinstance(values, dict) and "nodes" not in values:
        values = values.get("topology", values)
    topology = file.record(TopologyFile, values, _FIX)
    _note_unselected_measurements(topology)
    return topology


def _note_unselected_measurements(topology: TopologyFile) -> None:
    """Name each measurement that its template's `encoding_type` does not select."""
    for name, template in topology.templates.items():
        for encoding in ("single_atom", "single_heralded"):
            if encoding in template.model_fields_set and encoding != template.encoding_type:
                key = f"templates.{name}.{Template.model_fields[encoding].alias}"
                note(printable(f"`{key}` is not used without `encoding_type: {encoding}`."))
