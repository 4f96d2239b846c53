"""Run a signaling server from a clone: `python run_signaling.py [FILE]`. Without FILE: on 127.0.0.1:8080."""

from run_node import main

if __name__ == "__main__":
    main("signaling")
