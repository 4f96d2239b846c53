"""Identity and authentication of nodes: keys, certificates of an authority, pinned keys, the shared token.

Read in this order:

- `settings`: the configuration that actors get.
- `keys`: the two keys of a node; signatures and fingerprints.
- `certificate`: the certificate for TLS, and those of an authority.
- `trust`, `verdicts`: proofs inside connections, introductions in announcements, and the results of verifying them.
- `seal`: end-to-end encryption of message bodies. `audience`: of one value for many nodes.
- `known`: the first key that was seen for each id.
- `invites`, `renewal`, `register`: how a node gets a certificate and renews it, and what the authority stores.
- `removals`: the keys that the authority has removed, and how nodes pass them on.
- `addresses`, `address_operations`: the authority's notice that the public node has moved, which travels with the removals.
- `servers`: the authority's list of further public nodes, which travels with them too.
- `operations`, `decisions`: what clients can ask, and the answers and changes that follow.
- `files`: all of it on disk. `boot_epoch`: the number of a start, which the main process chooses without loading cryptography.
- `clocks`: what a node knows of the time if its own clock is behind.
"""
