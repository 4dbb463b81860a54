// Small pieces that every section uses.
import { html, useContext, useLayoutEffect, useRef, useState } from "./vendor/htm-preact.js";
import { FormFields, inFormWords } from "./labels.js";

export const announce = (text) => (document.getElementById("announced").textContent = text);
export const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);
export const sentence = (text) => capital(text).replace(/\.?$/, ".");
export const figure = (value, digits = 5) =>
  value.toLocaleString("en", { maximumSignificantDigits: digits });
export const counted = (count, noun) => `${figure(count, 15)} ${noun}${count === 1 ? "" : "s"}`;
export const spaced = (change) => change.replace("=", " = ");
/** Return the path and the value of a change. */
export const split = (change) => change.split(/=(.*)/s, 2);

export function duration(seconds) {
  if (seconds < 100) return `${figure(seconds, 2)} s`;
  return seconds < 6000 ? `${Math.round(seconds / 60)} min` : `${figure(seconds / 3600, 2)} h`;
}

// The value of a command-line option: a shell word, without the punctuation that follows it.
const SHELL_WORD = "'[^']*'|[^\\s'`]*[^\\s'`.,;]";
const OPTION = new RegExp(`--(set|option|method) (${SHELL_WORD})`, "g");
const CODE_SPAN = new RegExp(`(\`[^\`]*\`|--(?:set|option) (?:${SHELL_WORD}))`);

/** Return code. Options such as `--set a=1` become `a = 1`, as the page shows its own changes. */
export function code(text) {
  // A whole command is for the terminal, and `--method` alone may be a flag of the user's script.
  const isOnlyOptions = /--(set|option) /.test(text) && !text.replace(OPTION, "").trim();
  if (!isOnlyOptions) return html`<${Settings} list=${[text]} />`;

  const settings = [...text.matchAll(OPTION)].map(([, flag, word]) => {
    const setting = word.replaceAll("'", "");
    return spaced(flag === "method" ? `method=${setting}` : setting);
  });
  return html`<${Settings} list=${settings} />`;
}

/** Settings as code; those that the question's form has a field for are named by its label. */
function Settings({ list }) {
  const fields = useContext(FormFields);
  const labels = list.map((setting) => inFormWords(fields, setting));
  if (!labels.some(Boolean)) return html`<code>${list.join(", ")}</code>`;
  return list.map((setting, at) => html`${at > 0 && ", "}${labels[at] ? html`<b class="field">${labels[at]}</b>` : html`<code>${setting}</code>`}`);
}

/** Return a message of the planner, with its options and what it has in backticks set as code. */
export const words = (text = "") =>
  text.split(CODE_SPAN).map((part, at) => (at % 2 ? code(part.replaceAll("`", "")) : part));

/** Return a headline with its `lead`, or else its first sentence, set apart from the remarks. */
export function headline(text, lead) {
  const startsWithFile = /^\S+\.\w/.test(text);
  const [decision, remarks] =
    lead && text.startsWith(lead)
      ? [lead, text.slice(lead.length)]
      : (startsWithFile ? text : capital(text)).split(/(?<=\.)( .*)/s);
  return html`${words(decision)}${remarks && html`<span class="line">${words(remarks)}</span>`}`;
}

export function useWindow(type, listener) {
  useLayoutEffect(() => {
    addEventListener(type, listener);
    return () => removeEventListener(type, listener);
  });
}

/** Return `run(action)`, which takes one action at a time and keeps its error. */
export function useAction() {
  const [state, setState] = useState({});
  async function run(action) {
    if (state.isBusy) return;
    setState({ isBusy: true });
    try {
      await action();
      setState({});
    } catch (error) {
      setState({ error });
    }
  }
  return { ...state, run, clear: () => state.error && setState({}) };
}

export function Trouble({ error }) {
  if (!error) return null;
  const told = error.findings?.length
    ? error.findings
    : [{ message: error.detail ?? error.message, fix: error.fix }];
  return html`<div class="trouble" role="alert">
    ${told.slice(0, 5).map((each) => html`<p><strong>${words(sentence(each.message))}</strong> ${words(each.fix)} ${each.file && each.line && html`<small>${each.file}, line ${each.line}</small>`}</p>`)}
    ${told.length > 5 && html`<p>And ${told.length - 5} more.</p>`}
  </div>`;
}

export const Waiting = ({ children }) => html`<p class="waiting">${children}</p>`;

export const warning = (text) => html`<p class="warning"><strong>Warning.</strong> ${words(text)}</p>`;

export const Warnings = ({ list = [] }) =>
  list.map(({ message, field }) => {
    const isComplete = message.includes(`\`${field}`) || message.includes(`${field}=`); // As in `PlanWarning`.
    return warning(isComplete ? message : `${message} See \`${field}\`.`);
  });

export const STOPS = {
  interrupt: "stopped",
  time: "time limit reached",
  gap: "gap reached",
  memory: "out of memory",
  crash: "solver crashed",
};

export function Status({ job, warnings = [], missed }) {
  if (missed) return html`<span class="badge warned">${missed}</span>`;
  const ended = job.status ?? (job.stopped_by ? "stopped" : "finished");
  const name = job.state === "finished" ? ended : job.state;
  return html`<span class="badge ${name} ${warnings.length ? "warned" : ""}">${name === "unknown" ? "no plan" : name.replace("_", " ")}</span>`;
}

/** With `open(files)`, it takes files of a known kind, and the server need not recognise them. */
export function FilePicker({ children, plain, attach = false, open, multiple = !open }) {
  const input = useRef();
  function picked({ target }) {
    dispatchEvent(new CustomEvent("picked", { detail: { list: [...target.files], attach, open } }));
    target.value = "";
  }
  return html`<button type="button" class=${plain ? "" : "quiet"} onClick=${() => input.current.click()}>${children}</button>
    <input ref=${input} type="file" multiple=${multiple} hidden onChange=${picked} />`;
}

const breakable = (path) => path.split(/(?=\.[a-z])/).map((part) => html`${part}<wbr />`);

/** `opener(row)` may return what a click on that row does. */
export function Table({ table, label, opener }) {
  const kinds = table.head.map((_, at) =>
    table.rows.every((row) => /^([-+<\d]|$|infeasible$|no plan$|tie$)/.test(row[at])) ? "number" : "",
  );
  function line(row, position) {
    const open = opener?.(row);
    const cell = (text, at) =>
      open && !at
        ? html`<button class="quiet">Open ${text}</button>`
        : words(text);
    return html`<tr class=${open && "opens"} aria-current=${position === table.chosen || null} onClick=${open}>
      ${row.map((text, at) => html`<td class=${kinds[at]} data-label=${at > 3 ? table.head[at] : null}>${cell(text, at)}</td>`)}
    </tr>`;
  }
  return html`<div class="scrolls" tabindex="0" role="group" aria-label=${label}>
      <table>
        <thead><tr>${table.head.map((text, at) => html`<th class=${kinds[at]}>${breakable(text)}</th>`)}</tr></thead>
        <tbody>${table.rows.map(line)}</tbody>
      </table>
    </div>
    ${table.note && html`<p class="faint">${words(table.note)}</p>`}`;
}

export function Picture({ drawing, tag }) {
  const frame = useRef();
  useLayoutEffect(() => {
    const svg = new DOMParser().parseFromString(drawing.svg, "image/svg+xml").documentElement;
    frame.current.replaceChildren(document.importNode(svg, true));
  }, [drawing.svg]);
  return html`<figure>
    <h3>${tag && html`<span class="badge">${tag}</span> `}${drawing.title}</h3>
    <div ref=${frame}></div>
    <figcaption>${words(drawing.caption)}</figcaption>
    ${
      drawing.table.rows.length > 0 &&
      html`<details>
      <summary>As a table</summary>
      <${Table} table=${drawing.table} label=${drawing.title} />
    </details>`
    }
  </figure>`;
}
