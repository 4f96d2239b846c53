"""What the tests of whole nodes share. This package has no tests.

`node_rig` starts a node and injects faults, and the other modules `*_rig` add a feature to it. Most modules `*_node` are
programs: the real node with one change. The modules `*_load` make traffic.
"""
