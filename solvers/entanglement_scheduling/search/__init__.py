"""The searches, one for each kind of question.

`timing/` chooses the slot and the periods, `timetable/` the admissions and starts, and `bounds/`
their certificate. `reservations/` plans standing reservations, and `requests` divides memories
among routers for random requests.
"""
