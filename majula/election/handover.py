"""To whom a lock goes when its holder has stopped.

Rows reach other nodes more slowly than a busy lock changes hands. So the holder's node tells the next node directly, and adds
what it knows of the line. Each node corrects the part about itself, and passes that on.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from majula.election.operations import Line


def line_now(former: Line, waiting: Iterable[tuple[str, int]], *, own_node: str, reachable: Collection[str], clock: int) -> Line:
    """The line as this node knows it.

    Args:
        former: the line that came with the lock.
        waiting: node and place of each row that is not on duty. Those of other nodes may be outdated.
        reachable: the other nodes that can be told.
        clock: the highest place that this node has given.
    """
    firsts: dict[str, int] = {}
    served = {own_node: clock}
    for node, place in waiting:
        if node != own_node and place <= former.served.get(node, -1):
            served[node] = former.served[node]  # kept as long as such a row is here
        else:
            firsts[node] = min(place, firsts.get(node, place))
    firsts |= {node: place for node, place in former.firsts.items() if node in reachable}
    return Line(firsts, {node: place for node, place in served.items() if node not in firsts})
