"""Layouts for training, and the accuracy of their predictions."""
