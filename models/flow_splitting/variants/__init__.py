"""Variants of instances for studies: failure scenarios and their symmetries."""
