problem: minimal
schema_version: 1
name: minimal
source: Made up.
demand: 4  # GPUs
stock: 16
