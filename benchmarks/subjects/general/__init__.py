"""Several problems, studies and the service."""
