"""The recipes of TorchTitan."""
