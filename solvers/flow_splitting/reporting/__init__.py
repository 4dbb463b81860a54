"""What an answer says about a plan: its headline, and the advice beside tuned ECMP.

`headline` joins `notes`, `job_times`, `upgrades` and `ecmp_comparison`, which leads to `advice` and
`deployment`. `figures` fills the table. `link_failure` estimates the time after the worst failure.
`replay` gives the makespans that `replay_headline` and `ranking` compare.
"""
