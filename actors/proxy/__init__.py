"""The role `proxy_manager`: proxies and mapped paths. Its rules are in `majula.proxy`.

Read `actor`, then `store` (the entries on disk), `reconciler` (which makes nginx serve them), `nginx` (its processes), `ports`
(its sockets), `targets` (their routes and checks), `direct_dials`, `certificates` (their files), `acme` and `acme_order`
(automatic ones), `challenges` (their proofs, between servers), `authorities` (of `https` targets), `access_log`, `sites` with
`trial_visit`, and `mapped_paths`.
`passwords` writes the files of hashes, and `program_files` finds the code that a running nginx has loaded.
"""
