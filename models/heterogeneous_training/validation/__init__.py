"""The checks across fields: `issues` is the entry point, and `options` covers fine-tuning."""
