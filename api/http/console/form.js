// The one form: a dialog for an action of `actions.js`. An operation with `dry_run` shows its effect before it is applied.
import { html, useLayoutEffect, useRef, useState } from "./vendor/htm-preact.js";
import { ask, failure, gateway, operation, refresh, resolve, useMachines } from "./api.js";
import { Field, kindOf } from "./fields.js";
import { Table } from "./table.js";
import { Problem, heading, isEmpty, prose, shown } from "./values.js";

function fieldsOf(action, row) {
  const declared = operation(action.operation).fields;
  const described = (part, isRare) => Object.entries((typeof part === "function" ? part(row) : part) ?? {})
    .map(([name, [label, note, options]]) => {
      const { schema, required } = { ...declared.find((field) => field.name === name), ...options };
      return { name, label, note, isRare, required, kind: kindOf(name, resolve(schema)), ...options, schema: resolve(schema) };
    });
  return [...described(action.asked, false), ...described(action.rare, true)];
}

// An empty field is left to its default. Spaces around a value are dropped, except from text that a program gets.
function valuesOf(fields, typed) {
  return Object.fromEntries(fields.flatMap(({ name, label, kind, required, isRare }, at) => {
    const entered = kind.labels || kind.keepsSpaces ? typed[at] : typed[at].trim();
    try {
      if (required && !entered) throw new Error("is required");
      return entered ? [[name, kind.read(entered)]] : [];
    } catch (error) {
      throw failure("invalid_request", `${label} ${error.message}`, { isRare });
    }
  }));
}

function Answer({ answer }) {
  const part = (name, value) => {
    if (!Array.isArray(value) || name === "path") return shown(name, value);
    if (typeof value[0] === "object") return html`<${Table} columns=${Object.keys(value[0])} rows=${value} />`;
    return html`<ul>${value.map((line) => html`<li>${prose(String(line))}</li>`)}</ul>`;
  };
  const entries = Object.entries(answer).filter(([name, value]) => name !== "dry_run" && !isEmpty(value));
  return html`<dl class="answer">${entries.map(([name, value]) => html`<dt>${heading(name)}</dt><dd>${part(name, value)}</dd>`)}</dl>`;
}

// A machine may join later, so the node accepts any name.
function unknownMachines(fields, entered, machines) {
  const names = fields.filter((one) => one.isMachine).map(({ name }) => entered[name]);
  return names.filter((name) => name && machines && !machines.includes(name)).map((name) => {
    const alike = machines.find((one) => one.toLowerCase() === name.toLowerCase());
    return `No machine is named ${name}.${alike ? ` Did you mean ${alike}?` : ""}`;
  });
}

function Fields({ fields, typed, setTyped, machines, error }) {
  const folded = useRef();
  useLayoutEffect(() => {
    if (error?.isRare) folded.current.open = true;
  }, [error]);
  const part = (isRare) => fields.map((one, at) => one.isRare === isRare && html`<${Field} id="field-${at}" typed=${typed[at]}
    field=${one.isMachine ? { ...one, suggestions: machines ?? [] } : one} onChange=${(value) => setTyped((all) => all.with(at, value))} />`);
  return html`${part(false)}
    ${fields.some((one) => one.isRare) && html`<details ref=${folded}><summary>More options</summary>${part(true)}</details>`}`;
}

export function Form({ action, row, node, onClose }) {
  const declared = operation(action.operation);
  const given = { node, ...action.given?.(row) };
  const instead = action.instead?.(row);
  const fields = instead ? [] : fieldsOf(action, row);
  const start = new Map(Object.entries(action.start?.(row) ?? {}));
  const [typed, setTyped] = useState(fields.map(({ name, kind }) => (isEmpty(start.get(name)) ? "" : kind.write(start.get(name)))));
  const [{ answer, error, previewed, isBusy, doubts = [] }, setState] = useState({});
  const machines = useMachines(node).answer?.nodes.map((one) => one.node);
  const dialog = useRef();
  const needsPreview = declared.takes("dry_run") && !action.skipsPreview && !previewed;
  const isDone = answer && !previewed;

  async function submit(event) {
    event?.preventDefault();
    if (isBusy) return;
    setState({ answer, previewed, doubts, isBusy: true });
    try {
      const entered = valuesOf(fields, typed);
      const values = previewed ?? { ...given, ...(await action.values?.(entered, row, node) ?? entered) };
      const answered = await (action.ask ?? ask)(action.operation, { ...values, dry_run: needsPreview });
      action.check?.(answered, values);
      const verify = async () => action.verify?.(answered, values);
      const found = needsPreview ? "" : await verify().catch(({ message }) => `It could not be tried: ${message}`);
      setState({ answer: answered, previewed: needsPreview ? values : undefined, doubts: [...unknownMachines(fields, entered, machines), found] });
      refresh();
    } catch (refusal) {
      setState({ error: refusal });
    }
  }

  useLayoutEffect(() => {
    dialog.current.showModal();
    if (!fields.length && (needsPreview || declared.method === "GET")) submit();
  }, []);

  useLayoutEffect(() => {
    dialog.current.querySelector("[role=alert]")?.scrollIntoView(); // a long form would hide it
  }, [error]);

  const [subject] = Object.values(action.given?.(row) ?? {});
  const notices = [...((isDone && action.notices?.(answer)) || []), ...doubts].filter(Boolean);
  const state = !isDone ? "Preview. Nothing has changed yet." : notices.length ? "Done, but note:" : "Done.";
  return html`<dialog ref=${dialog} onClose=${onClose} aria-labelledby="action"><form onSubmit=${submit} autocomplete="off">
    <h2 id="action">${action.label} ${subject} <small>at ${(declared.takes("node") && given.node) || gateway.name}</small></h2>
    <p class="faint">${prose(action.summary ?? declared.summary)}</p>
    ${instead ?? (action.confirm && !isDone && html`<p class="notice warn">${action.confirm(row)}</p>`)}
    <div>${!answer && fields.length > 0 && html`<${Fields} ...${{ fields, typed, setTyped, machines, error }} />`}</div>
    <div role="status">${answer && html`<div class="notice ${isDone ? "done" : ""} ${notices.length ? "warn" : isDone ? "good" : ""}">
      ${state}${notices.map((notice) => html`<br />${prose(notice)}`)}
    </div>`}</div>
    ${answer && (action.result?.(answer) ?? html`<${Answer} answer=${answer} />`)}
    <${Problem} error=${error} />
    <footer>
      <code title="The same on the command line">${!instead && (action.command ?? declared.command)}</code>
      ${answer && fields.length > 0 && html`
        <button key="back" type="button" disabled=${isBusy} onClick=${() => setState({})}>Back</button>`}
      <button key="close" type="button" onClick=${() => dialog.current.close()}>${isDone || instead ? "Close" : "Cancel"}</button>
      ${!isDone && !instead && html`<button key="submit" class="primary ${action.confirm ? "danger" : ""}" aria-disabled=${Boolean(isBusy)}>
        ${needsPreview ? "Preview" : previewed ? "Apply" : action.label}
      </button>`}
    </footer>
  </form></dialog>`;
}
