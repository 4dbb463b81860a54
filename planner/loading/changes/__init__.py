"""Changes what the user wrote: `--set`, `replace` and study axes."""
