"""The JavaScript client in Chromium and in Node.js, against real nodes and with a Python client at the other end."""
