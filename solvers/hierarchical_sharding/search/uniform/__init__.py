"""The optimal uniform plan: `optimum` chooses between enumeration and `level_dp`."""
