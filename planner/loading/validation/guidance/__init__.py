"""Error recovery after a failed validation: corrected keys, and samples from the template."""
