"""How long tests wait, and how often they ask."""

PATIENCE_S = 120
"""The guard against a hang. It promises no speed.

If a timer of the product would bring the awaited result too, make that timer longer than this, or give the wait a shorter limit.
"""

POLL_S = 0.05
"""The pause between two questions about a state that no event reports. Each question takes CPU from the other tests."""
