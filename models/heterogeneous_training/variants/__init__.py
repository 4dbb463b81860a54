"""Random `samples`, failure `scenarios` and brute-force `enumeration`, for studies and tests."""
