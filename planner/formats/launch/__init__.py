"""The settings of training frameworks for a `Layout`, shared by the exports of all problems."""
