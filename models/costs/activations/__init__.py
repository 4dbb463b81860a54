"""The tensors that a layer keeps for its backward pass; start with `standard`, then `layer`."""
