"""The documentation page, `/majula/docs`: shows the API document of its gateway, with lines to try out. `pages` serves it."""
