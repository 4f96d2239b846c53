"""Majula on other systems than Linux.

`macos` runs a command on Linux with the modules for macOS; `like_macos` is what it puts into each Python. `windows` runs a
Windows Python under Wine, which `.ci/wine` installs. `test_main_path` uses a node of each system together with an ordinary one.
`clones` installs Majula for it as the README says. `selection` chooses the tests that `pytest` runs on those systems.
"""
