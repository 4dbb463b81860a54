"""Results: how they are built from a method's answer, stored, verified and shown.

Read in this order:

1. Data: `records` has the stored fields, and `result` the public class with its views.
2. Building: `recompute` evaluates the plan and checks the certificate, `assessment` derives status,
   bound and gap from that, `audit` refuses false claims, and `judge` assembles the result with its
   `run_warnings`.
3. Files: `document` (JSON), `array_store` (`.npz`) and `instance` (the embedded instance).
4. Verification: `verify` recomputes a stored result, `claims` compares the two, and `verification`
   is the report.
5. Views: `headline` with `gain`, `messages`, `plan_table` and `proof`. They format numbers with
   `shown`, and statuses with `wording`. The writers in `writing` render them.
"""
