"""Options of the formats that read a quantum network without demands and hardware."""

OPTIONS = {
    "load": "total rate of the random demands, in pairs per second (default: 100 Hz)",
    "min_fidelity": "minimum fidelity of every demand (default: 0.98)",
    "seed": "random seed for the demands (default: 0)",
    "link_fidelity": "initial fidelity of a pair on every link (default: 0.999)",
    "link_rate": "mean pair generation rate of every link (default: 1400 Hz)",
}
