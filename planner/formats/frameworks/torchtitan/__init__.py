"""The flags and recipes of TorchTitan."""
