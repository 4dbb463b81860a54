"""The compute time of one GPU in a layer, and the launch time of its host; start with `layer`."""
