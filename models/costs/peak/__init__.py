"""Peak memory of fine-tuning: the maximum over the moments of a step; start with `moments`."""
