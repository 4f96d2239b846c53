"""Run a signaling server from a clone: `python run_signaling.py [FILE]`. Without FILE: on 127.0.0.1:8080."""

import runpy
import sys

if __name__ == "__main__":
    sys.argv.insert(1, "signaling")
    runpy.run_module("majula.runner", run_name="__main__")
