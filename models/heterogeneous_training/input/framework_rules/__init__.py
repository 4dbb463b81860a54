"""The rules that `frameworks` applies: the `general` ones, and a module for each framework."""
