"""The arguments of Megatron-LM, read from a job and written for a plan."""
