"""What measured runs say: the `trials` that apply, their time `scaling`, and all `corrections`."""
