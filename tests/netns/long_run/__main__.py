"""python -m tests.netns.long_run [--minutes 20] [--seed N] [--faults KIND ...]"""

from __future__ import annotations

import argparse
import random
import sys
import tempfile
from functools import partial
from pathlib import Path

from tests.netns.long_run.fleet import CERTIFICATE_S
from tests.netns.long_run.plan import KINDS
from tests.netns.long_run.run import Run
from tests.netns.long_run.summary import summary


def main() -> int:
    """1: a promise was broken."""
    parser = argparse.ArgumentParser(prog="python -m tests.netns.long_run", description="Use all features under faults.")
    parser.add_argument("--minutes", type=float, default=20.0, help="longer if each fault needs that to happen once")
    parser.add_argument("--seed", type=int, default=random.getrandbits(32), help="draws the faults")
    parser.add_argument("--faults", nargs="*", choices=KINDS, default=KINDS, metavar="KIND", help=f"of: {' '.join(KINDS)}")
    parser.add_argument("--plant-leak", action="store_true", help="gateways keep one object of each call, so the run must fail")
    parser.add_argument("--certificate-s", type=int, default=CERTIFICATE_S, help="the lifetime of certificates")
    asked = parser.parse_args()
    folder = Path(tempfile.mkdtemp(prefix="majula-long-run-"))
    say = partial(print, flush=True)
    say(f"seed {asked.seed}, journal in {folder}")
    run = Run(
        folder,
        seed=asked.seed,
        seconds=asked.minutes * 60,
        kinds=asked.faults,
        leaks=asked.plant_leak,
        certificate_s=asked.certificate_s,
        say=say,
    )
    violations = run()
    say(summary(run, violations))
    return int(bool(violations))


if __name__ == "__main__":
    sys.exit(main())
