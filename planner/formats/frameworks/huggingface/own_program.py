"""Static analysis of the Python program that a user's command runs.

The program is read and parsed once, and never run. The resulting `OwnProgram` is all that the other
modules know of it. No value is taken from its calls: a *sign*, such as the call `LoraConfig(...)`,
only shows that the code may decide a setting.
"""

import ast
import re
import sys
import warnings
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from planner.formats.frameworks.huggingface.own_device_map import DeviceMap, device_map_of
from planner.formats.frameworks.huggingface.own_flags import (
    UNREADABLE,
    Flag,
    declared_flags,
    has_only_own_flags,
    parsed_classes,
)
from planner.formats.source import Source

_LONGEST = 300_000
"""Characters of a program that are parsed."""
_SET = r"(=|': | = )(?!False|None)"
"""Follows a name that is set as a keyword, a key or an attribute."""
_SIGNS = {
    "checkpointing": rf"gradient_checkpointing({_SET}|_enable\()|(SFT|DPO)Config\b"
    r"|prepare_model_for_\w{4}_training\(",
    "nf4": rf"BitsAndBytesConfig\(|(load_in_[48]bit|quantization_config){_SET}",
    "lora": rf"LoraConfig\(|get_peft_model\(|PeftModel\.|peft_config{_SET}",
    "deepspeed": rf"\b(deepspeed|fsdp){_SET}|(DeepSpeed|FullyShardedDataParallel)(Plugin)?\(",
    "autocast": rf"\b(bf16|fp16|mixed_precision){_SET}|(SFT|DPO)Config\b",
    "sequence": r"\bmax_(seq_)?length(=|': | = )(?![\w.]{1,100}\.max_(seq_)?length\b)",
    "micro_batch": rf"per_device_train_batch_size{_SET}",
    "accumulation": rf"gradient_accumulation_steps{_SET}",
}
"""The signs in a printed syntax tree, by the role of the setting that the code may decide."""
_LOADING_SIGNS = {"checkpointing", "nf4", "lora"}
"""The roles that another file may decide, if the model is loaded there."""
_NO_MODEL = re.compile("(?i)tokenizer|processor|extractor|config")
"""Matches the other classes that have the method `from_pretrained`."""
_TRL_NAMES = re.compile(
    r"(?m)(^ *from (trl|alignment)[\w.]* import .*|\btrl\.)\b(ModelConfig|get_peft_config)\b"
)
"""Matches a use of the names by which TRL's scripts turn their flags into a model and adapter."""
_PREFERENCE_STAGES = {"DPOTrainer": "dpo", "ORPOTrainer": "orpo", "CPOTrainer": "cpo"}
_GENERATION = re.compile(r"\.generate\(.*")
"""Matches a call whose `max_length` is not that of the training."""
_IMPORTS_TRL = re.compile(r"\b(from|import) [\w, ]{0,100}\btrl\b")
_TRL_TRAINER = re.compile(r"\b((?:SFT|DPO)Trainer)(?:\(|[\w., ]{0,100}\):)")
"""Matches a trainer of TRL that is called, or is the base of a class."""
_NAMED_MODEL = re.compile(
    r"\b(SFT|DPO)Trainer\(([^()]{0,300}\bmodel=)?"
    r"('|args\.\w+[,)]|[\w.]{0,100}(?i:name|path|_id)[,)])"
)
"""Matches such a trainer that gets the name of a model, and not a loaded one."""
_REMOVED_KEYWORDS = {
    "SFTTrainer": {"tokenizer", "max_seq_length", "dataset_text_field"},
    "DPOTrainer": {"tokenizer"},
    "SFTConfig": {"max_seq_length"},
}
"""Arguments that TRL's classes lost before its trainers began to spread a model, in 0.26."""
_OTHER_TYPES = re.compile(r"autocast\([^)]{0,300}|bnb_4bit_\w+[^,\n]{0,300}")
"""Matches the places where a type is not that of the trained weights."""
_HALF_TYPE = re.compile(r"[.'\"]b?float16\b")
"""Matches `torch.bfloat16` or `"float16"`, but not a flag in a docstring."""
_LOSS_OPTION = re.compile(
    rf"(compute_loss_func|label_smoothing_factor){_SET}(?!0(\.0)?[,)])"
    r"|target_modules=\[[^]]{0,500}lm_head"
    r"|loss_type='(chunked_nll|nll|dft)'|use_liger_kernel=True"
)
"""Matches an argument with which TRL's trainers need the full logits, or leave their own loss."""


class OwnProgram(NamedTuple):
    """What the source of a program shows."""

    path: Path
    parse_failure: str
    """Why it has no syntax tree, and so no `flags`; empty if it has one."""
    flags: Mapping[str, Flag]
    """The arguments that it declares, by the names of their settings."""
    has_only_own_flags: bool
    """Whether it takes no others."""
    is_trl_script: bool
    """Whether it handles its flags as the scripts that come with TRL do."""
    builds_adapter: bool
    """Whether it calls `LoraConfig`, which these scripts leave to TRL."""
    configures_trl: bool
    """Whether it parses a configuration of TRL, or passes all its settings on to one."""
    forwards_settings: bool
    """Whether it passes a whole mapping to `TrainingArguments` or the like."""
    loads_model: bool
    has_own_loop: bool
    """Whether it trains without a Trainer."""
    preference_stage: str | None
    """`dpo`, `orpo` or `cpo`, if its only trainer is the one for that."""
    has_cpu_adam: bool
    """Whether it names DeepSpeed's optimizer for the host."""
    trl_trainers: frozenset[str]
    """Which of TRL's `SFTTrainer` and `DPOTrainer` it calls or extends."""
    passes_model_name: bool
    """Whether that trainer loads the model, which it spreads over the GPUs of a lone process."""
    names_16_bits: bool
    """Whether it names a 16-bit type that may be that of the weights."""
    decides_loss: bool
    """Whether its code may decide the loss, so that TRL's version does not."""
    imports: frozenset[str]
    """The packages that it imports unconditionally."""
    device_map: DeviceMap
    signs: frozenset[str]
    """The roles of the settings that its code may decide."""


def read_program(path: Path) -> OwnProgram:
    """Return the record of a program; raises `InputError` if the file is no text."""
    source = Source(path).text
    tree, code, parse_failure = _parsed(source)
    text = code or source  # A program for a newer Python still shows its parser and signs.

    training_text = _GENERATION.sub("", text)
    signs = {role for role, pattern in _SIGNS.items() if re.search(pattern, training_text)}
    loadings = _model_loadings(tree)
    if not loadings:
        signs |= _LOADING_SIGNS
    if any(not keywords & {"dtype", "torch_dtype", None} for keywords in loadings):
        signs.add("dtype")

    flags = declared_flags(tree)
    has_own_loop = ".backward(" in source and "Trainer(" not in source
    parses_trl_config = re.search("(SFT|PO)Config", " ".join(parsed_classes(text)))
    forwards_to_trl = re.search(r"(SFT|PO)Config\(\*\*", text)
    trainers = set(re.findall(r"\b\w*Trainer(?=\()|SFTTrainer", code))
    trl_trainers = _TRL_TRAINER.findall(text) if _IMPORTS_TRL.search(text) else []
    names_model = bool(trl_trainers and _NAMED_MODEL.search(text))
    is_trl_script = bool(_TRL_NAMES.search(text))
    return OwnProgram(
        path=path,
        parse_failure=parse_failure,
        flags=flags,
        has_only_own_flags=has_only_own_flags(text, has_own_loop=has_own_loop),
        is_trl_script=is_trl_script,
        builds_adapter="LoraConfig(" in code,
        configures_trl=bool(parses_trl_config or forwards_to_trl),
        forwards_settings=bool(forwards_to_trl) or "TrainingArguments(**" in text,
        loads_model=bool(loadings),
        has_own_loop=has_own_loop,
        preference_stage=_PREFERENCE_STAGES.get(" ".join(trainers)),
        has_cpu_adam="CPUAdam" in text,
        trl_trainers=frozenset(trl_trainers),
        passes_model_name=names_model and not _has_removed_keyword(tree),
        names_16_bits=bool(_HALF_TYPE.search(_OTHER_TYPES.sub("", text))),
        decides_loss=_has_loss_on_logits(tree) or bool(_LOSS_OPTION.search(text)),
        imports=_top_level_imports(tree),
        device_map=device_map_of(source, flags),
        signs=frozenset() if is_trl_script else frozenset(signs),
    )


def _parsed(source: str) -> tuple[ast.Module, str, str]:
    """Return the syntax tree and its text without comments, or else why both are empty."""
    try:
        with warnings.catch_warnings(action="ignore"):
            tree = ast.parse(source[:_LONGEST])
            return tree, ast.unparse(tree), ""
    except UNREADABLE as error:
        line = getattr(error, "lineno", None)

    python = f"Python {sys.version_info.major}.{sys.version_info.minor}, which runs the planner,"
    failure = f"{python} cannot parse its line {line}" if line else f"{python} cannot parse it"
    if len(source) > _LONGEST:
        failure = f"it has over {_LONGEST:,} characters"
    return ast.Module([], []), "", failure


def _model_loadings(tree: ast.Module) -> list[set[str | None]]:
    """Return the keywords of each call that loads a model; `None` stands for `**options`."""
    loadings = []
    for node in ast.walk(tree):
        match node:
            case ast.Call(ast.Attribute(ast.Name(owner) | ast.Attribute(attr=owner), method)):
                is_model = not _NO_MODEL.search(owner) and owner != "PeftModel"
                if method == "from_pretrained" and is_model:
                    loadings.append({keyword.arg for keyword in node.keywords})
    return loadings


def _has_removed_keyword(tree: ast.Module) -> bool:
    """Return whether the program passes an argument that only old versions of TRL take."""
    for node in ast.walk(tree):
        match node:
            case ast.Call(ast.Name(name) | ast.Attribute(attr=name)) if name in _REMOVED_KEYWORDS:
                if any(keyword.arg in _REMOVED_KEYWORDS[name] for keyword in node.keywords):
                    return True
    return False


def _has_loss_on_logits(tree: ast.Module) -> bool:
    functions = [node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef)]
    return any("logits" in ast.unparse(each) for each in functions if each.name == "compute_loss")


def _top_level_imports(tree: ast.Module) -> frozenset[str]:
    modules = []
    for statement in tree.body:
        match statement:
            case ast.Import(names):
                modules += [alias.name for alias in names]
            case ast.ImportFrom(str(module), level=0):
                modules.append(module)
    return frozenset(module.partition(".")[0] for module in modules)
