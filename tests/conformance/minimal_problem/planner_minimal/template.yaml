problem: minimal
schema_version: 1
name: rental
source: Made up.
demand: 4  # GPUs
stock: 16
