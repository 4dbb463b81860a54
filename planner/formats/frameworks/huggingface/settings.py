"""The settings of a Trainer configuration and of the files that it names, looked up by role.

    base_model: Qwen/Qwen2.5-7B
    micro_batch_size: 2
    deepspeed: zero3.json

All settings are held as text under dotted names. Those of a *linked* file, here `zero3.json`, get a
prefix, as in `deepspeed.zero_optimization.stage`. A shell script gives its arguments as settings.

The programs that use Hugging Face's Trainer have different names for one thing, which we call a
*role*: `micro_batch` is `micro_batch_size` in Axolotl, and `per_device_train_batch_size` in TRL.
`trainer_keys.toml` maps each role to *patterns*: regular expressions for `name` or `name=value`,
separated by spaces.
"""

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
"""Python's literals on a command line, as YAML writes them."""
_ACCEPTED = ("duplicate-key", "yaml-merge", "key-not-text")
"""The errors of our YAML reader for things that the programs' reader accepts."""
_STAGE = re.compile(r"(?i)(?:zero|stage|(?<![a-z])(?:z|ds))[-_]?([0-3])(?!\d)")
_OFFLOAD = re.compile(r"(?i)(?<!no)(?<![nw]o[-_])(?<!out[-_])offload")
"""The ZeRO stage and offloading in a file name, such as `ds_z3_offload` or `zero2_no_offload`."""

# Limits on the work for an oversized file.
_LONGEST = 1000
"""Characters of a setting that patterns are matched with."""
_MOST_FOLDERS = 12
"""The number of suffixes of an absolute path that are tried."""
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
    """The settings of a file or script by their dotted names; raises `InputError`.

    Attributes
    ----------
    supplied
        What the user gives beside the file. Its `values`, from `--define`, override the file.
    written, defaults
        The settings that are given, and the defaults of those that are missing or null.
    command
        The training command of a script; `None` for a YAML file.
    config_file
        The YAML or JSON file that this command names.
    files
        The path of each linked file, by its prefix.
    program, roles
        The program that reads the settings, and its patterns by role. "Trainer" stands for a
        user's own program.
    own_flags
        All arguments of such a program, if it is known to take no others.
    """

    def __init__(self, path: Path, supplied: Supplied, *, is_script: bool = False) -> None:
        super().__init__(path)
        self.supplied = supplied
        self.written = {name: Written(value) for name, value in supplied.values.items()}
        self.files: dict[str, str | None] = {}
        self.defaults: dict[str, str] = {}
        self.own_flags: set[str] | None = None
        self.config_file: str | None = None

        self.command = training_command(Source(path), supplied, self) if is_script else None
        if self.command:
            self._load_command(self.command)
        else:
            self._load(path, "")

        # Recognise the programs by their typical keys. This precedes the inferred `stage`, since
        # that key is typical of LLaMA-Factory.
        programs = KEYS["programs"].items()
        recognised = [name for name, program in programs if self.matching(program["marks"])]
        self._infer_stage()
        self._refuse_other_jobs()
        self.program = self._program(recognised)
        self.source_of_defaults = self.program
        self.roles: dict[str, str] = KEYS["roles"] | self.table("roles")

        # With the roles known, add what the file only refers to or leaves out.
        self._expand_presets()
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
        """Whether it is certain that no default file of Accelerate adds sharding at launch."""
        if self.program == "ms-swift":  # It starts torchrun itself.
            return True
        if self.command:
            return self.command.has_launcher or self.command.is_one_process
        return bool(self.names("gpus_per_node"))  # This is an option of torchrun.

    def accepts(self, name: str) -> bool:
        """Return whether the program takes an argument of `TrainingArguments`."""
        return self.own_flags is None or name in self.own_flags

    def table(self, name: str, program: str | None = None) -> dict[str, Any]:
        """Return a table of the program, with the entries that it inherits."""
        tables = KEYS["programs"][program or self.program]
        inherited = self.table(name, tables["base"]) if "base" in tables else {}
        return {**inherited, **tables.get(name, {})}

    def value(self, name: str) -> str:
        """Return the value of a setting, or its default."""
        return self.defaults.get(name) or self.written.get(name, Written("null")).value

    def matching(self, patterns: str) -> list[str]:
        """Return the names of the settings that have a value and match, in the patterns' order."""
        values = {name: self.value(name) for name in (*self.written, *self.defaults)}
        names = []
        for pattern in patterns.split():
            for name, value in values.items():
                text = f"{name}={value}" if "=" in pattern else name
                if value != "null" and re.fullmatch(pattern, text[:_LONGEST], re.IGNORECASE):
                    names.append(name)
        return names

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
        candidates = self.matching(patterns) or patterns.split()  # The first pattern is a name.
        return candidates[0].partition("=")[0]

    def text(self, role: str) -> str | None:
        """Return the value of a role's first setting, or `None` if it has none."""
        names = self.matching(self.roles.get(role, ""))
        return self.value(names[0]) if names else None

    def is_on(self, role: str) -> bool:
        """Return whether a switch is on; raises `InputError` for an unknown value."""
        # A setting needs a truth value, unless a pattern such as `adapter=lora` names its value.
        value_patterns = [each for each in self.roles.get(role, "").split() if "=" in each]
        matched_by_value = self.matching(" ".join(value_patterns))
        for name in self.names(role):
            if name not in matched_by_value and self.value(name).lower() not in _TRUE:
                self.stop(name, "is no truth value", "Write true or false.", "import-syntax")
        return bool(self.names(role))

    def count(self, role: str, least: int = 1, most: int = 10**7) -> int | None:
        """Return an integer; raises `InputError` for any other value."""
        if (text := self.text(role)) is None:
            return None
        number = whole_cell(text.replace("_", ""))
        if number is None or not least <= number <= most:
            name = self.name(role)
            self.stop(name, f"is no integer from {least} to {most:,}", code="import-syntax")
        return number

    def shown(self, name: str) -> str:
        """Return a setting for a message."""
        flag = self.command.spelled.get(name, "") if self.command else ""
        label = flag if flag.startswith("--") else f"{name}:"
        value = "" if MARK.search(self.value(name)) else self.value(name)
        text = f"{label} {value}".rstrip(": ")
        return f"`{printable(shorten(text, 120))}`"

    def _infer_stage(self) -> None:
        """Take the stage of training from a name such as `dpo.py`, unless a setting gives it."""
        if self.command is None:
            return
        stage = self.command.stage()
        if stage and not self.matching("stage rl rlhf_type"):
            self.written["stage"] = self.command.place._replace(value=stage)

    def _refuse_other_jobs(self) -> None:
        """Raise `InputError` for a kind of job that cannot be planned, such as PPO."""
        for refusal in COMMANDS["refusals"]:
            for name in self.active(refusal["settings"]):
                what = f"shows {refusal['job']}"
                self.stop(name, what, refusal["fix"], "import-unsupported")

    def _program(self, recognised: list[str]) -> str:
        """Return the program: the user's choice, the command's, or the first `recognised` one."""
        programs = KEYS["programs"]
        if "program" in self.supplied.values:
            if self.value("program") not in programs:
                self.stop("program", "is unknown", f"Write one of {', '.join(programs)}.")
            return self.value("program")

        # A command may show a family, such as TRL. Its keys then tell the version, if they can.
        if self.command:
            rules = COMMANDS["programs"].items()
            families = (program for patterns, program in rules if self.matching(patterns))
            family: str = next(families, "")
            if family:
                return next((name for name in recognised if name.startswith(family)), family)

        if not recognised:
            message = "this is no configuration of TRL, Axolotl, LLaMA-Factory or ms-swift"
            fix = "Give the file with `model_name_or_path` or `base_model`."
            Source(self.path).stop("import-syntax", message, fix)
        return recognised[0]

    def _names_of(self, patterns: str) -> list[str]:
        """Return the settings that patterns name, whatever their values."""
        return self.matching(re.sub(r"=\S*", "", patterns))

    def _expand_presets(self) -> None:
        """Add the settings behind a shorthand of the program, such as `deepspeed: zero3`."""
        for name, setting in list(self.written.items()):
            if preset := self.table("presets").get(f"{name}={setting.value}"):
                self._add(Document(data=preset), preset, "")

    def _add_defaults(self) -> None:
        """Fill `defaults`. Each step sees those of the steps before it as settings."""
        is_users_program = self.program == "Trainer"
        if is_users_program and self.active(r"script=.*\.py"):
            if program := self._locate("script"):
                self._add_declared_defaults(program)

        # Some switches follow from other settings: a LoRA rank implies LoRA, for example.
        for name, rule in self.table("implied").items():
            if self.matching(rule["by"]) and not self.matching(rule["unless"]):
                self.defaults[name] = "true"

        prompt_length = self.count("prompt_length")
        answer_length = self.count("answer_length")
        if prompt_length and answer_length and not self.text("sequence"):
            self.defaults[self.name("sequence")] = str(prompt_length + answer_length)

        default_by_role = self.table("defaults")
        if is_users_program and self.is_on("fp16") and not self.is_on("lora"):
            default_by_role["dtype"] = "float32"  # Loss scaling cannot train fp16 weights.
        for role, value in default_by_role.items():
            if self.text(role) is None:
                self.defaults[self.name(role)] = as_text(value)

        # By default, ms-swift accumulates until a step has `least_batch` samples.
        least_batch = KEYS["programs"][self.program].get("least_batch")
        if least_batch and not self.text("accumulation"):
            gpus_in_file = (self.count("gpus_per_node") or 1) * (self.count("nodes") or 1)
            samples = (self.count("micro_batch") or 1) * (self.supplied.gpus or gpus_in_file)
            self.defaults[self.name("accumulation")] = str(math.ceil(least_batch / samples))

    def _add_declared_defaults(self, program: Path) -> None:
        """Add the defaults in a user's program, for the roles that its command leaves open."""
        role_patterns = [self.roles.get(role, "") for role in COMMANDS["declared"]]
        open_patterns = " ".join(each for each in role_patterns if not self._names_of(each))

        source = Source(program).text
        declared = declared_defaults(source)
        self.own_flags = set(declared) if has_only_own_flags(source) else None
        self.source_of_defaults = f"{program.name} and Trainer"
        if ".backward(" in source and "Trainer(" not in source:
            self.premise(f"the training loop of {program.name} is priced as Trainer's")

        # Add all defaults, so that the patterns can see them, and then keep those that match.
        self.defaults = {
            name: as_text(value) for name, value in declared.items() if name not in self.written
        }
        self.defaults = {name: self.value(name) for name in self._names_of(open_patterns)}

    def _load_command(self, command: Command) -> None:
        """Add the arguments of a command, and then the file that it names."""
        # `--define` may give a variable or a positional parameter of the script instead of a
        # setting. Settings have names in lower case.
        for name in self.supplied.values.keys() - command.written.keys():
            if name in command.shell.variables.used or name.isdecimal():
                del self.written[name]
            elif not name.islower():
                self.stop(name, "is not used by the script", "Name a variable or a setting.")

        for name, argument in command.written.items():
            text = self.supplied.values.get(name, argument.value)
            self.written[name] = argument._replace(value=_PYTHON.get(text, text))

            is_inline_json = text.startswith("{") and not MARK.search(text)
            if is_inline_json:
                try:
                    data = from_text(text, "argument.yaml").data
                except InputError:
                    self.stop(name, "is no valid JSON", code="import-syntax")
                self.written[name] = argument._replace(value=MAPPING)
                self._add(Document(data=data), data, "", (name,))

        self.written["script"] = command.place._replace(value=MARK.sub("", command.entry))
        if self.active(CONFIG):
            self.config_file = str(self._locate(CONFIG) or self._stop_missing(CONFIG))
            self._load(Path(self.config_file), "")

    def _settle_unknown(self) -> None:
        """Handle the values that only a run of the script would tell, which hold a `MARK`.

        An optional setting is dropped. One that the prediction needs raises `InputError`. In any
        other, the unknown part is shown as `${VARIABLE}`.
        """
        optional_roles = list(COMMANDS["optional"])
        if self.supplied.model:
            optional_roles.append("model")
        needed_patterns = [each for role, each in self.roles.items() if role not in optional_roles]
        needed = self._names_of(" ".join([*needed_patterns, *KEYS["unsupported"].values()]))
        optional = self.matching(" ".join(self.roles.get(role, "") for role in optional_roles))

        missing = []
        for name, setting in list(self.written.items()):
            if not MARK.search(setting.value):
                continue

            # Of a path such as `$HOME/Qwen2.5-7B`, the last part is enough.
            known_end = MARK.split(setting.value)[-1]
            has_known_file_name = "/" in known_end.rstrip("/")
            if name in optional:
                del self.written[name]
            elif name in needed and not has_known_file_name:
                missing.append(name)
            else:
                self.written[name] = setting._replace(value=MARK.sub(r"${\1}", setting.value))
        if missing:
            self._stop_unknown(missing)

    def _stop_unknown(self, names: list[str]) -> NoReturn:
        """Ask for the variables behind these settings, or for a setting itself if it has none."""
        causes: list[str] = []
        for name in names:
            causes += [variable or name for variable in MARK.findall(self.value(name))]
        options = " ".join(f"--define {cause}=VALUE" for cause in dict.fromkeys(causes))
        self.stop(names[0], "is only known when the script runs", f"Give `{options}`, {TRACE}.")

    def _stop_missing(self, name: str) -> NoReturn:
        if MARK.search(Path(self.value(name)).name):
            self._stop_unknown([name])
        fix = f"Put it beside this file, or give `--define {name}=PATH`."
        self.stop(name, "names a file that is missing", fix, "import-missing")

    def _locate(self, name: str) -> Path | None:
        """Return the file that a setting names, or `None` if it is not at hand."""
        # Drop the folders up to the last unknown one: `${ROOT}/conf/a.json` gives `conf/a.json`.
        text = self.value(name).replace("\\", "/")
        target = Path(re.sub(rf".*(}}|{MARK.pattern})/", "", text))

        is_generated = self.command and target.name in self.command.shell.outputs
        if is_generated and name not in self.supplied.values:
            fix = f"Give the file as the script leaves it, with `--define {name}=PATH`."
            self.stop(name, "names a file that the script writes", fix)

        candidates = [self.command.folder / target] if self.command else []
        candidates.append(target)

        # An absolute path is often that of this checkout on another machine. So also try it without
        # its leading folders, down to the file's own folder.
        if target.root:
            for start in range(1, min(len(target.parts) - 1, _MOST_FOLDERS)):
                candidates.append(Path(*target.parts[start:]))

        for candidate in candidates:
            if path := self.supplied.locate(candidate, self.path):
                return path
        return None

    def _load(self, path: Path, prefix: str) -> None:
        """Add the settings of a YAML or JSON file, with a prefix before their names."""
        text = Source(path).text
        document = from_text(text, str(path))
        if errors := [finding for finding in document.findings if finding.code not in _ACCEPTED]:
            raise InputError(errors)

        # For the accepted findings, read the file as the programs do. Of a repeated key, for
        # example, our reader keeps the first value, and theirs the last.
        try:
            data = yaml.safe_load(text) if document.findings else document.data
        except (yaml.YAMLError, ValueError):
            raise InputError(document.findings) from None
        has_merge = any(finding.code == "yaml-merge" for finding in document.findings)
        if has_merge and isinstance(data, dict):
            data = _without_merged_mappings(data)
        self._add(document, data, prefix)

        # A repeated key stands at its repetition, since that is the value that counts.
        for finding in document.findings:
            name = prefix + finding.path
            if name in self.written:
                self.written[name] = self.written[name]._replace(line=finding.line)

    def _add(self, document: Document, data: Any, prefix: str, keys: tuple[str, ...] = ()) -> None:
        """Add a mapping and those within it. `keys` is its path in `document`, which has the lines.

        A document without a file is a preset or the JSON in an argument.
        """
        if not isinstance(data, Mapping) or len(self.written) + len(data) > _MOST_SETTINGS:
            message = f"this is no mapping of at most {_MOST_SETTINGS:,} settings"
            raise document.error("import-syntax", keys, message, "Check that it is the right file.")

        file = document.file if prefix else self.config_file
        self.files[prefix.rstrip(".")] = file
        for key, value in data.items():
            path = (*keys, str(key))
            name = prefix + ".".join(path)
            text = self.supplied.values.get(name, as_text(value))

            # An argument overrides a file's setting, with all that is nested in it. A document
            # without a file only fills gaps.
            is_argument = self.command and name in self.command.written
            if is_argument and document.file:
                continue
            fills_gap = not is_argument and name not in self.written
            if document.file or fills_gap:
                place = document.place(path)
                self.written[name] = Written(text, place.line if place else None, file)

            if text == MAPPING:
                self._add(document, value, prefix, path)

    def _link(self, role: str, prefix: str) -> None:
        """Add the file that the setting of a role names."""
        names = self.names(role)
        if not names:
            return
        name = names[0]
        is_preset = f"{name}={self.value(name)}" in self.table("presets")
        if is_preset or self.value(name) == MAPPING:  # The settings are already there.
            return

        if path := self._locate(name):
            self._load(path, prefix)
        else:
            self._replace_missing_file(role, name, prefix)

    def _replace_missing_file(self, role: str, name: str, prefix: str) -> None:
        """Infer the settings of a missing file from its name, or raise `InputError`."""
        target = Path(self.value(name).replace("\\", "/"))
        file = printable(str(target))

        if stock := self._stock_file(role, target.stem):
            self._add(Document(data=stock, file=file), stock, prefix)
            self.remark("assumed", "read as the stock file of this name", name)
        elif role == "deepspeed" and _STAGE.search(target.stem):
            stage = _STAGE.findall(target.stem)[0]
            device = "cpu" if _OFFLOAD.search(target.stem) else "none"
            zero: dict[str, Any] = {"stage": stage, "offload_optimizer": {"device": device}}
            if stage == "3":
                zero["offload_param"] = {"device": device}
            data = {"zero_optimization": zero}
            self._add(Document(data=data, file=file), data, prefix)
            text = f"missing, and read by its name as ZeRO-{stage} (offload: {device})"
            self.remark("unresolved", text, name, affects=("memory",))
        elif role == "fsdp_file":
            text = "missing; it may switch on checkpointing or offloading"
            self.remark("unresolved", text, name, affects=("memory", "time"))
        else:
            self._stop_missing(name)

    def _stock_file(self, role: str, stem: str) -> dict[str, Any] | None:
        """Return the settings of the file of this name that comes with a program, if one does."""
        # The listed DeepSpeed files are those of these two programs.
        if role == "deepspeed" and self.program not in ("Axolotl", "LLaMA-Factory"):
            return None
        files: dict[str, dict[str, Any]] = KEYS["stock"].get(role, {})
        return next((data for pattern, data in files.items() if re.fullmatch(pattern, stem)), None)


def _without_merged_mappings(data: dict[Any, Any]) -> dict[Any, Any]:
    """Drop each mapping whose keys are all at the top level too, where `<<: *anchor` put them."""
    return {
        key: value
        for key, value in data.items()
        if not (isinstance(value, dict) and value.keys() <= data.keys())
    }
