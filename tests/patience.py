"""How long tests wait, and how often they ask."""

PATIENCE_S = 120
"""The guard against a hang, for every wait. It promises no speed. A timer that must not fire during a test is longer."""

POLL_S = 0.05
"""The pause between two questions about a state that no event reports. Each question takes CPU from the other tests."""
