"""Run a node from a clone: `python run_node.py [CONFIG]`. Without CONFIG: node1 with one gateway on 127.0.0.1:18080."""

import runpy

if __name__ == "__main__":
    runpy.run_module("majula.runner", run_name="__main__")
