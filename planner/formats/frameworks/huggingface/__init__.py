"""Hugging Face's `config.json` and Trainer, and DeepSpeed's configuration."""
