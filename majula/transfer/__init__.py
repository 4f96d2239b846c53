"""File transfer: a file or folder is copied between two nodes, whole and verified or not at all, and goes on where it broke.

Each attempt is one stream (`majula.stream`). At each end a thread runs `sending` or `receiving` from top to bottom, so a disk
that hangs holds up only its own transfer. `browsing` serves `majula ls` in the same way.

Read in this order:

- `operations`, `settings`: what clients can ask for; where files may be. `own_files`: what a share leaves out.
- `protocol`: what the two ends say. `job`: a transfer at the node that was asked, and when it tries again.
- `sending`, `receiving`: the two ends. They use the disk, through the modules below.
- `listing`, `exclusions`: what the sender offers. `planning`, `writing`: what the receiver has to do, and how it does it.
- `attributes`: modes, times and outward links. `comparing`: whether a file is there, on a disk that refuses times.
- `folders`: opens paths without following links. `partial`: an incomplete file with its journal. `targets`: who writes where.

All calls to the disk that differ between systems are those of `majula.system.folders`.
"""
