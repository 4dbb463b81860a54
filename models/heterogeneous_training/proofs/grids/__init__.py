"""Scattered devices in DT-FM's model: `costs` evaluates a plan, `exhaustion` verifies a bound."""
