"""What an answer says about a plan: its headline, and the advice beside tuned ECMP.

`headline` joins `advice`, `job_times` and `upgrades`. `link_failure` estimates the time after the
worst failure.
"""
