"""The plots of a study, one kind per module."""
