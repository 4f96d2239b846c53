"""Changes of the configuration while its node runs. Modules in reading order:

- `live`: the active configuration, and one transaction for each change. `validation`: its checks and warnings.
- `persistence`: writing a revision and the operator's file. `revisions`: the files of revisions. `history`: reading them.
- `watching`: noticing edits of the file and of secrets.
- `compare`: differences, and which of them need a restart. `editing`: edits of the operator's file.
- `outcome`: the answer to a change. `entries`: names of the entries of lists, for the audit.
- Changes with rules of their own: `narrowing` only withdraws access, `engines` would hide messages, `raft_peers` must follow
  the group, `logins` would end a login.
- `sections`: operations as changes, by `access` (shares and scopes), `tunnels` and `learners`.
- `left_open`: what a node can still do after a denial.
- `temporary`: tunnels that are not in the file.
- `rival_stores`: a new store must not have the name of another node's.
"""
