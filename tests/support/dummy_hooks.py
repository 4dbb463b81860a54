"""Replaces members of the dummy problem's `MODEL` and `SOLVER`, for the length of a test."""

from dataclasses import replace


def patch_model(monkeypatch, **members):
    from planner_dummy import models

    monkeypatch.setattr(models, "MODEL", replace(models.MODEL, **members))


def patch_solver(monkeypatch, **members):
    from planner_dummy import solvers

    monkeypatch.setattr(solvers, "SOLVER", replace(solvers.SOLVER, **members))
