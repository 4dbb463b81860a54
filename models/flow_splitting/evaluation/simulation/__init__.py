"""The fluid simulation of one step: its links, its max-min fair speeds and its event loop."""
