"""The web console, `/majula/console`: ES modules without a build step, which use the REST API alone. `pages` serves them.

- `app.js`      signing in, and the choice of view and node; `problems.js` stands above every view.
- `findings.js` the node's findings in people's words, and which rows they concern.
- `signin.js`   the address of `majula console`, which signs in once.
- `api.js`      the operations of `/majula/openapi.json`, the token, requests and their repetition.
- `views.js`    each view: which operations, which columns, which actions.
- `table.js`    the one table; `values.js` shows values with their units, and errors.
- `machines.js` the first view, with `offers.js` (ports, folders, sites, stores), `dependents.js` (of an unreachable machine)
                and `membership.js` (invite, remove, and the list of invites).
- `charts.js`   draws the rates that `traffic.js` computes and keeps.
- `actions.js`  each action with the words of its form; `settings.js` changes the configuration by single settings.
- `form.js`     the one form, with preview and confirmation; `fields.js` has the kinds of fields.
- `stores.js`   the stores of other machines; the messages and dead letters of a store. `payloads.js` shows a payload.
- `tail.js`, `drawing.js`   live messages of a topic; the machines and their links.
- `vendor/`     unchanged from npm, with their licences: `preact/standalone.module.js` of htm 3.1.1, and uPlot 1.6.32.
"""
