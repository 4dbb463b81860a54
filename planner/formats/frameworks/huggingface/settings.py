"""The settings of a Trainer configuration and of the files that it names, looked up by role."""

import math
import re
import tomllib
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NoReturn

import yaml

from planner.formats.frameworks.configuration import Supplied, Written
from planner.formats.frameworks.huggingface.command import (
    COMMANDS,
    CONFIG,
    Command,
    training_command,
)
from planner.formats.frameworks.huggingface.own_defaults import (
    declared_defaults,
    has_only_own_flags,
)
from planner.formats.frameworks.named_values import NamedValues
from planner.formats.frameworks.shell.script import TRACE
from planner.formats.frameworks.shell.values import MARK
from planner.formats.source import Source, whole_cell
from planner.loading.documents.document import Document, from_text
from planner.loading.words import printable, shorten
from planner.models.base.errors import InputError

KEYS = tomllib.loads(Path(__file__).with_name("trainer_keys.toml").read_text(encoding="utf-8"))
MAPPING = "{...}"
"""The value of a setting that holds further ones."""
_TRUE = ("true", "yes", "on", "1")
_FALSE = ("false", "no", "off", "0", "none", "null", "", "[]")
_PYTHON = {"True": "true", "False": "false", "None": "null"}
_ACCEPTED = ("duplicate-key", "yaml-merge", "key-not-text")
"""What our own files may not have, but the programs' YAML reader takes."""
_STAGE = re.compile(r"(?i)(?:zero|stage|(?<![a-z])(?:z|ds))[-_]?([0-3])(?!\d)")
_OFFLOAD = re.compile(r"(?i)(?<!no)(?<![nw]o[-_])(?<!out[-_])offload")
_LONGEST = 1000
"""Characters of a setting that patterns are matched with."""
_MOST_FOLDERS = 12
_MOST_SETTINGS = 5000


def as_text(value: object) -> str:
    """Return a value as YAML writes it on one line."""
    if isinstance(value, list):
        return f"[{', '.join(map(as_text, value))}]"
    if isinstance(value, Mapping):
        return MAPPING if value else "null"
    if value is None:
        return "null"
    if isinstance(value, bool | float):
        return str(value).lower().removesuffix(".0")
    return " ".join(str(value).split())


class Settings(NamedValues):
    """Settings by their dotted names; `trainer_keys.toml` gives their roles in each program."""

    def __init__(self, path: Path, supplied: Supplied, *, is_script: bool = False) -> None:
        super().__init__(path)
        self.supplied = supplied
        self.written = {name: Written(value) for name, value in supplied.values.items()}
        self.files: dict[str, str | None] = {}
        self.defaults: dict[str, str] = {}
        self.own_flags: set[str] | None = None
        """All arguments of a user's program that takes no others."""
        self.config_file: str | None = None
        """The YAML or JSON file that a script names."""
        self.command = training_command(Source(path), supplied, self) if is_script else None
        if self.command:
            self._load_command(self.command)
        else:
            self._load(path, "")
        marked = [key for key, each in KEYS["programs"].items() if self.matching(each["marks"])]
        stage = self.command and self.command.stage()
        if self.command and stage and not self.matching("stage rl rlhf_type"):
            self.written["stage"] = self.command.place._replace(value=stage)
        self._refuse_other_jobs()
        self.program = self._program(marked)
        self.source_of_defaults = self.program
        self.roles: dict[str, str] = KEYS["roles"] | self.table("roles")
        for name, each in list(self.written.items()):
            if preset := self.table("presets").get(f"{name}={each.value}"):
                self._add(Document(data=preset), preset, "")
        self._settle_unknown()
        self._link("launcher", "accelerate.")
        self._link("deepspeed", "deepspeed.")
        self._link("fsdp_file", "fsdp_config.")
        self._add_defaults()

    @property
    def precision(self) -> str:
        """`bf16` or `fp16`."""
        return "fp16" if self.is_on("fp16") else "bf16"

    @property
    def knows_launcher(self) -> bool:
        """Whether no Accelerate file can apply that the settings do not name."""
        if self.command and (self.command.has_launcher or self.command.is_one_process):
            return True
        return self.program == "ms-swift" or bool(not self.command and self.names("gpus_per_node"))

    def accepts(self, name: str) -> bool:
        """Return whether the program takes an argument of `TrainingArguments`."""
        return self.own_flags is None or name in self.own_flags

    def table(self, name: str, program: str | None = None) -> dict[str, Any]:
        """Return a table of the program, with the entries that it inherits."""
        own = KEYS["programs"][program or self.program]
        inherited = self.table(name, own["base"]) if "base" in own else {}
        return {**inherited, **own.get(name, {})}

    def value(self, name: str) -> str:
        """Return the value of a setting, or its default."""
        return self.defaults.get(name) or self.written.get(name, Written("null")).value

    def matching(self, patterns: str) -> list[str]:
        """Return the names of the settings that have a value and match, in the patterns' order."""
        values = {name: self.value(name) for name in (*self.written, *self.defaults)}
        return [
            name
            for pattern in patterns.split()
            for name, value in values.items()
            if value != "null"
            and re.fullmatch(
                pattern, (f"{name}={value}" if "=" in pattern else name)[:_LONGEST], re.IGNORECASE
            )
        ]

    def active(self, patterns: str) -> list[str]:
        """Return those matching settings that are not switched off."""
        names = dict.fromkeys(self.matching(patterns))
        return [name for name in names if self.value(name).lower() not in _FALSE]

    def names(self, role: str) -> list[str]:
        """Return the settings of a role that are not switched off."""
        return self.active(self.roles.get(role, ""))

    def name(self, role: str) -> str:
        """Return the name that a role has in the file, or would have."""
        patterns = self.roles[role]
        return (self.matching(patterns) or patterns.split())[0].partition("=")[0]

    def text(self, role: str) -> str | None:
        """Return the value of a role."""
        return next(map(self.value, self.matching(self.roles.get(role, ""))), None)

    def is_on(self, role: str) -> bool:
        """Return whether a switch is on; raises `InputError` for an unknown value."""
        choices = [pattern for pattern in self.roles.get(role, "").split() if "=" in pattern]
        chosen = self.matching(" ".join(choices))
        for name in self.names(role):
            if name not in chosen and self.value(name).lower() not in _TRUE:
                self.stop(name, "is no truth value", "Write true or false.", "import-syntax")
        return bool(self.names(role))

    def count(self, role: str, least: int = 1, most: int = 10**7) -> int | None:
        """Return an integer; raises `InputError` for any other value."""
        if (text := self.text(role)) is None:
            return None
        number, name = whole_cell(text.replace("_", "")), self.name(role)
        if number is None or not least <= number <= most:
            self.stop(name, f"is no integer from {least} to {most:,}", code="import-syntax")
        return number

    def shown(self, name: str) -> str:
        """Return a setting for a message."""
        flag = self.command.spelled.get(name, "") if self.command else ""
        label = flag if flag.startswith("--") else f"{name}:"
        value = "" if MARK.search(self.value(name)) else self.value(name)
        return f"`{printable(shorten(f'{label} {value}'.rstrip(': '), 120))}`"

    def _refuse_other_jobs(self) -> None:
        for refusal in COMMANDS["refusals"]:
            for name in self.active(refusal["settings"]):
                what = f"shows {refusal['job']}"
                self.stop(name, what, refusal["fix"], "import-unsupported")

    def _program(self, marked: list[str]) -> str:
        programs = KEYS["programs"]
        if "program" in self.supplied.values:
            if self.value("program") not in programs:
                self.stop("program", "is unknown", f"Write one of {', '.join(programs)}.")
            return self.value("program")
        if self.command:
            rules = COMMANDS["programs"].items()
            family = next((program for marks, program in rules if self.matching(marks)), "")
            versions = [key for key in marked if key.startswith(family)]
            marked = versions or [family] * bool(family)
        if not marked:
            message = "this is no configuration of TRL, Axolotl, LLaMA-Factory or ms-swift"
            fix = "Give the file with `model_name_or_path` or `base_model`."
            Source(self.path).stop("import-syntax", message, fix)
        return str(marked[0])

    def _names_of(self, patterns: str) -> list[str]:
        """Return the settings that patterns name, whatever their values."""
        return self.matching(re.sub(r"=\S*", "", patterns))

    def _add_own_defaults(self, program: Path) -> None:
        """Add the defaults in a user's program, for the roles that its command leaves open."""
        roles = [self.roles.get(role, "") for role in COMMANDS["declared"]]
        patterns = " ".join(each for each in roles if not self._names_of(each))
        source = Source(program).text
        declared = declared_defaults(source)
        self.own_flags = set(declared) if has_only_own_flags(source) else None
        self.source_of_defaults = f"{program.name} and Trainer"
        if ".backward(" in source and "Trainer(" not in source:
            self.premise(f"the training loop of {program.name} is priced as Trainer's")
        self.defaults = {x: as_text(declared[x]) for x in declared if x not in self.written}
        self.defaults = {name: self.value(name) for name in self._names_of(patterns)}

    def _add_defaults(self) -> None:
        is_own = self.program == "Trainer"
        if is_own and self.active(r"script=.*\.py") and (program := self._locate("script")):
            self._add_own_defaults(program)
        for name, rule in self.table("implied").items():
            if self.matching(rule["by"]) and not self.matching(rule["unless"]):
                self.defaults[name] = "true"
        prompt, answer = self.count("prompt_length"), self.count("answer_length")
        if prompt and answer and not self.text("sequence"):
            self.defaults[self.name("sequence")] = str(prompt + answer)
        defaults = self.table("defaults")
        if is_own and self.is_on("fp16") and not self.is_on("lora"):
            defaults["dtype"] = "float32"  # Trainer's loss scaling cannot train fp16 weights.
        for role, value in defaults.items():
            if self.text(role) is None:
                self.defaults[self.name(role)] = as_text(value)
        batch = KEYS["programs"][self.program].get("least_batch")
        if batch and not self.text("accumulation"):
            stated = (self.count("gpus_per_node") or 1) * (self.count("nodes") or 1)
            samples = (self.count("micro_batch") or 1) * (self.supplied.gpus or stated)
            self.defaults[self.name("accumulation")] = str(math.ceil(batch / samples))

    def _load_command(self, command: Command) -> None:
        """Add the arguments of a command, and then the file that it names."""
        for name in self.supplied.values.keys() - command.written.keys():
            if name in command.shell.variables.used or name.isdecimal():
                del self.written[name]
            elif not name.islower():
                self.stop(name, "is not used by the script", "Name a variable or a setting.")
        for name, each in command.written.items():
            text = self.supplied.values.get(name, each.value)
            self.written[name] = each._replace(value=_PYTHON.get(text, text))
            if text.startswith("{") and not MARK.search(text):
                try:
                    data = from_text(text, "argument.yaml").data
                except InputError:
                    self.stop(name, "is no valid JSON", code="import-syntax")
                self.written[name] = each._replace(value=MAPPING)
                self._add(Document(data=data), data, "", (name,))
        self.written["script"] = command.place._replace(value=MARK.sub("", command.entry))
        if self.active(CONFIG):
            self.config_file = str(self._locate(CONFIG) or self._stop_missing(CONFIG))
            self._load(Path(self.config_file), "")

    def _settle_unknown(self) -> None:
        """Ask for the values that only a run of the script would tell, if they matter."""
        optional = [*COMMANDS["optional"], *(["model"] if self.supplied.model else [])]
        tables = [each for role, each in self.roles.items() if role not in optional]
        needed = self._names_of(" ".join([*tables, *KEYS["unsupported"].values()]))
        dropped = self.matching(" ".join(self.roles.get(role, "") for role in optional))
        asked = []
        for name, each in list(self.written.items()):
            if not MARK.search(each.value):
                continue
            if name in dropped:
                del self.written[name]
            elif name not in needed or "/" in MARK.split(each.value)[-1].rstrip("/"):
                # Of a path, the last part is enough.
                self.written[name] = each._replace(value=MARK.sub(r"${\1}", each.value))
            else:
                asked.append(name)
        if asked:
            self._stop_unknown(asked)

    def _stop_unknown(self, names: list[str]) -> NoReturn:
        causes = (cause or name for name in names for cause in MARK.findall(self.value(name)))
        options = " ".join(f"--define {each}=VALUE" for each in dict.fromkeys(causes))
        self.stop(names[0], "is only known when the script runs", f"Give `{options}`, {TRACE}.")

    def _stop_missing(self, name: str) -> NoReturn:
        if MARK.search(Path(self.value(name)).name):
            self._stop_unknown([name])
        fix = f"Put it beside this file, or give `--define {name}=PATH`."
        self.stop(name, "names a file that is missing", fix, "import-missing")

    def _locate(self, name: str) -> Path | None:
        target = Path(re.sub(rf".*(}}|{MARK.pattern})/", "", self.value(name).replace("\\", "/")))
        is_generated = self.command and target.name in self.command.shell.outputs
        if is_generated and name not in self.supplied.values:
            fix = f"Give the file as the script leaves it, with `--define {name}=PATH`."
            self.stop(name, "names a file that the script writes", fix)
        # An absolute path is often that of this checkout on another machine.
        starts = range(max(len(target.parts) - 1, 1))[: _MOST_FOLDERS if target.root else 1]
        paths = [self.command.folder / target] if self.command else []
        paths += [Path(*target.parts[at:]) for at in starts]
        return next(filter(None, (self.supplied.locate(each, self.path) for each in paths)), None)

    def _load(self, path: Path, prefix: str) -> None:
        text = Source(path).text
        document = from_text(text, str(path))
        if errors := [each for each in document.findings if each.code not in _ACCEPTED]:
            raise InputError(errors)
        try:  # Of a repeated key our reader keeps the first value, and the programs the last.
            data = yaml.safe_load(text) if document.findings else document.data
        except (yaml.YAMLError, ValueError):
            raise InputError(document.findings) from None
        if isinstance(data, dict) and any(each.code == "yaml-merge" for each in document.findings):
            merged = [key for key, x in data.items() if isinstance(x, dict) and {*x} <= {*data}]
            data = {key: value for key, value in data.items() if key not in merged}
        self._add(document, data, prefix)
        for each in document.findings:
            if first := self.written.get(prefix + each.path):
                self.written[prefix + each.path] = first._replace(line=each.line)

    def _add(self, document: Document, data: Any, prefix: str, keys: tuple[str, ...] = ()) -> None:
        if not isinstance(data, Mapping) or len(self.written) + len(data) > _MOST_SETTINGS:
            message = f"this is no mapping of at most {_MOST_SETTINGS:,} settings"
            raise document.error("import-syntax", keys, message, "Check that it is the right file.")
        file = self.files[prefix.rstrip(".")] = document.file if prefix else self.config_file
        for key, value in data.items():
            path = (*keys, str(key))
            name, place = prefix + ".".join(path), document.place(path)
            text = self.supplied.values.get(name, as_text(value))
            is_argument = self.command and name in self.command.written
            if is_argument and document.file:
                continue  # An argument overrides a file.
            if not is_argument and (document.file or name not in self.written):
                self.written[name] = Written(text, place.line if place else None, file)
            if text == MAPPING:
                self._add(document, value, prefix, path)

    def _link(self, role: str, prefix: str) -> None:
        """Add the file that a setting names; if it is absent, the stock file of that name."""
        name = next(iter(self.names(role)), None)
        if name is None or self.value(name) == MAPPING:
            return
        if f"{name}={self.value(name)}" in self.table("presets"):
            return
        target = Path(self.value(name).replace("\\", "/"))
        stocks = KEYS["stock"].get(role, {})
        if role == "deepspeed" and self.program not in ("Axolotl", "LLaMA-Factory"):
            stocks = {}
        if found := self._locate(name):
            self._load(found, prefix)
        elif stock := next((stocks[x] for x in stocks if re.fullmatch(x, target.stem)), None):
            self._add(Document(data=stock, file=printable(str(target))), stock, prefix)
            self.remark("assumed", "read as the stock file of this name", name)
        elif role == "deepspeed" and (stage := _STAGE.search(target.stem)):
            device = "cpu" if _OFFLOAD.search(target.stem) else "none"
            offloaded = ["offload_optimizer", *["offload_param"] * (stage[1] == "3")]
            zero = {"stage": stage[1]} | {key: {"device": device} for key in offloaded}
            data = {"zero_optimization": zero}
            self._add(Document(data=data, file=printable(str(target))), data, prefix)
            text = f"missing, and read by its name as ZeRO-{stage[1]} (offload: {device})"
            self.remark("unresolved", text, name, affects=("memory",))
        elif role == "fsdp_file":
            text = "missing; it may switch on checkpointing or offloading"
            self.remark("unresolved", text, name, affects=("memory", "time"))
        else:
            self._stop_missing(name)
