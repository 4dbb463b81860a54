"""The topology and connection files of htsim."""
