"""Sources of users' own training programs, and what is read from them."""

LOAD = "AutoModelForCausalLM.from_pretrained(o.model_name_or_path, dtype=torch.bfloat16)"
LORA = "get_peft_model(net, LoraConfig(r=8))"
PARSES_SFT = "a, b = TrlParser((Inputs, SFTConfig)).parse_args_and_config()\n"
COPY_OF_TRL = f"from trl import ModelConfig\n{PARSES_SFT}"
SETTLED = {"torch_dtype": "bfloat16", "lora_target_modules": "q_proj"}
BATCH = "another batch per device"


def on_argparse(body="", *, top="", load=LOAD, declared=(), trainer="Trainer(net).train()"):
    """Return a program that stops at any flag but four and the `declared` ones."""
    usual = ("model_name_or_path", "max_length", "per_device_train_batch_size", "lora_r")
    arguments = [*(f"'--{name}'" for name in usual), *declared]
    parser = "".join(f"p.add_argument({argument})\n" for argument in arguments)
    return f"{top}\n{parser}o = p.parse_args()\nnet = {load}\n{body}\n{trainer}\n"


def command(flags="", *, model="Qwen/Qwen3-8B", start="python fit.py", batch=2):
    """Return a command for such a program."""
    sizes = f"--max_length 2048 --per_device_train_batch_size {batch}"
    return f"{start} --model_name_or_path {model} {sizes} {flags}"


def doubts(configuration):
    """Return the savings and the costs that are in doubt."""
    remarks = [remark for remark in configuration.remarks if remark.program]
    if not remarks:
        return (), ()
    (remark,) = remarks
    assert bool(remark.affects) == bool(remark.costs)  # Only costs withhold edits.
    return remark.savings, remark.costs


def texts(configuration):
    return " ".join(remark.text for remark in configuration.remarks)


WITHOUT_LENGTH = command("--packing --lora_r 8").replace("--max_length 2048", "")
