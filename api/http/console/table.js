// The one table, and the panel that fills it from an operation. `views.js` explains their options.
import { html, useLayoutEffect, useState } from "./vendor/htm-preact.js";
import { operation, resolve, useAnswer } from "./api.js";
import { beyond, concerning, findingsOf, isProblem, useStatus } from "./findings.js";
import { ABOVE, Problem, heading, number, prose, shown, text, tone } from "./values.js";

const PAGE_ROWS = 100;
const collate = new Intl.Collator("en", { numeric: true }).compare;

function sorted(rows, { column, sign }) {
  const compare = (a, b) => (typeof a === "number" ? a - b : collate(text(column, a), text(column, b)));
  return column ? rows.toSorted((a, b) => sign * compare(a[column], b[column])) : rows;
}

function buttons(actions, row, act) {
  return actions.filter((action) => action.when?.(row) ?? true).map((action) => html`
    <button key=${action.label} class=${action.confirm && "danger"} onClick=${() => act({ action, row })}>${action.label}</button>`);
}

export function Table({ columns, rows, order = {}, onOrder, isTree, rowActions, act }) {
  const classes = columns.map((column) => `column-${column} ${typeof rows[0]?.[column] === "number" ? "figure" : ""}`);
  const head = (column, at) => {
    const sign = order.column === column ? order.sign : 0;
    return html`<th scope="col" class=${classes[at]} aria-sort=${["descending", "none", "ascending"][sign + 1]}>
      ${onOrder ? html`<button onClick=${() => onOrder({ column, sign: -sign || 1 })}>${heading(column)}</button>` : heading(column)}
    </th>`;
  };
  const seen = new Map();
  const line = (row) => {
    const name = row[columns[0]]; // as its key, so that the focus stays with a row that moves
    seen.set(name, (seen.get(name) ?? 0) + 1);
    const isBranch = isTree && row.depth > 0;
    return html`<tr key="${name} ${seen.get(name)}" class=${isBranch && `branch depth-${row.depth}`}>
      ${columns.map((column, at) => html`<td class=${classes[at]}>${shown(column, row[column])}</td>`)}
      ${rowActions && html`<td class="actions">${buttons(rowActions, row, act)}</td>`}
    </tr>`;
  };
  return html`<div class="scroll" tabindex="0"><table>
    <thead><tr>${columns.map(head)}${rowActions && html`<th aria-label="Actions" />`}</tr></thead>
    <tbody>${rows.map(line)}</tbody>
  </table></div>`;
}

export function Pages({ offset, total, size = PAGE_ROWS, onTurn }) {
  return total > size && html`<footer>
    <span>${number(offset + 1)}–${number(Math.min(total, offset + size))} of ${number(total)}</span>
    <button disabled=${!offset} onClick=${() => onTurn(offset - size)}>Previous</button>
    <button disabled=${offset + size >= total} onClick=${() => onTurn(offset + size)}>Next</button>
  </footer>`;
}

function unknownFields(schema, answer, list) {
  const beyond = (value, { properties }) => Object.keys(value ?? {}).filter((name) => properties && !(name in properties));
  return [...beyond(answer, schema), ...beyond(answer[list]?.[0], resolve(schema.properties[list]?.items))];
}

// A row with a problem is not green, and does not repeat the text that stands above the view.
function withFindings(row, findings) {
  const rest = ["error", "problem"].filter((name) => row[name]).map((name) => [name, beyond(findings, row[name]) || ABOVE]);
  const isDegraded = findings.some(isProblem) && tone(row.state) === "good";
  return { ...row, ...Object.fromEntries(rest), ...(isDegraded && { state: "degraded" }) };
}

export function Panel({
  title, read, values, list, rows: derive, about, columns, filter, notices, body, empty, optional, actions = [], rowActions, node, act,
}) {
  const [{ offset, hasShrunk }, setPage] = useState({ offset: 0 });
  const [typed, setTyped] = useState("");
  const wanted = typed.trim();
  const [order, setOrder] = useState({});
  const declared = operation(read);
  const isPaged = declared.takes("offset");
  const state = useAnswer(read, {
    node, ...values, ...(isPaged && { offset, limit: PAGE_ROWS }), ...(filter && { [filter]: wanted }),
  });
  const status = useStatus(node).answer;
  const isAbsent = Boolean(empty) && state.error?.code === "not_found";
  const { answer, error, isLate } = isAbsent ? {} : state;

  list ??= Object.keys(declared.answer.properties)[0];
  const names = columns?.split(" ");
  let rows = answer && names ? (typeof list === "function" ? list(answer) : answer[list] ?? []) : [];
  if (derive) rows = rows.flatMap((row) => derive(row, status));
  if (about) rows = rows.map((row) => withFindings(row, concerning(status, about(row))));
  const hasFilter = Boolean(filter || wanted || rows.length > 10);
  const matches = (row) => names.some((name) => text(name, row[name]).toLowerCase().includes(wanted.toLowerCase()));
  if (wanted && !filter) rows = rows.filter(matches);
  const total = answer?.of ?? rows.length;
  rows = sorted(rows, order.column ? order : { column: names?.[0] === "number" && "number", sign: -1 });
  if (!isPaged) rows = rows.slice(offset, offset + PAGE_ROWS);

  useLayoutEffect(() => {
    if (offset && offset >= total) setPage({ offset: Math.max(0, Math.ceil(total / PAGE_ROWS) - 1) * PAGE_ROWS, hasShrunk: true });
  }, [offset, total]);

  if (optional && !total && !wanted) return null;
  const unknown = answer ? unknownFields(declared.answer, answer, list) : [];
  const warnings = [
    ...((answer && notices?.(answer, status)) ?? []).map((notice) => notice && beyond(findingsOf(status), notice)),
    unknown.length && `The answer has fields that this console does not know: ${unknown.join(", ")}.`,
    hasShrunk && "The list has become shorter. This is its last page.",
  ];
  const narrow = (event) => {
    setTyped(event.target.value);
    setPage({ offset: 0 });
  };
  const noMatch = filter ? "Nothing matches. Find does not look for parts of a name." : "Nothing matches.";
  const isBusy = !state.answer && !state.error;
  const hint = filter ? `Find ${filter}` : "Filter";
  return html`<section aria-label=${title} aria-busy=${isBusy} class=${(error || isLate) && "stale"}>
    <header>
      <h2 title=${declared.command}>${title} ${answer && names && html`<small>${number(total)}</small>`}</h2>
      ${hasFilter && html`<input type="search" aria-label=${hint} placeholder=${hint} value=${typed} onInput=${narrow} />`}
      <div class="actions">${buttons(actions, answer ?? {}, act)}</div>
    </header>
    <${Problem} error=${error} retries />
    <div>${warnings.filter(Boolean).map((warning) => html`<p class="notice warn">${warning}</p>`)}</div>
    <div class="content">
      ${answer && body?.(answer)}
      ${rows.length > 0 && html`
        <${Table} columns=${names} rows=${rows} order=${order} onOrder=${setOrder} isTree=${!order.column && !wanted}
          rowActions=${rowActions} act=${act} />`}
      ${isBusy && html`<p class="empty">Reading …</p>`}
      ${(isAbsent || (answer && names && !rows.length)) && html`<p class="empty">${wanted ? noMatch : prose(empty ?? "None.")}</p>`}
    </div>
    <${Pages} offset=${offset} total=${total} onTurn=${(to) => setPage({ offset: to })} />
  </section>`;
}
