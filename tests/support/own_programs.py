"""Sources of users' own training programs."""

LOAD = "AutoModelForCausalLM.from_pretrained(o.model_name_or_path, dtype=torch.bfloat16)"
LORA = "get_peft_model(net, LoraConfig(r=8))"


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
