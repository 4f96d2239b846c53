"""The real node, which gives up on a stalled disk sooner."""

from majula.actors.config import disk, tokens
from majula.actors.io import last_seen, late_write
from majula.runner import forked_tree, log_relay
from majula.runner.__main__ import main
from tests.cluster.rigs.findings_node import replace

if __name__ == "__main__":
    replace(late_write, WRITE_TIMEOUT_S=0.5)
    replace(last_seen, WRITE_TIMEOUT_S=0.25)
    replace(disk, STALLED_S=0.5)
    replace(tokens, CLOSE_S=0.5)
    replace(log_relay, _FLUSH_S=0.25)
    replace(forked_tree, _GONE_S=0.25)
    main()
