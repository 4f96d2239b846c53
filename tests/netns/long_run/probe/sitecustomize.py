"""Python imports this in every process of the long run, because `fleet` puts this folder on PYTHONPATH."""

import select
import sys
import time


def sleep(seconds):
    """Under libfaketime 0.9.10, the call that `time.sleep` makes fails with EINVAL."""
    select.select([], [], [], seconds)


time.sleep = sleep

if any(word.startswith(("majula.runner", "tests.netns.long_run.program")) for word in sys.orig_argv):
    from tests.netns.long_run import census

    census.install()
