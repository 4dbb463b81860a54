// The training summary, which the server formats, and the form that changes its question in place.
import { html } from "./vendor/htm-preact.js";
import { api } from "./api.js";
import { newDraft, submit, useRemembered } from "./drafts.js";
import { Gpus, inputsOf } from "./inputs.js";
import { capital, headline, Table, Trouble, useAction, words } from "./parts.js";
import { Tiles } from "./solve.js";

const solve = ({ instance, file_name }, from) => submit(newDraft(instance, file_name), "instance", from);
const lines = (texts) => texts.map((text) => html`<span class="line">${words(text)}</span>`);

/** The plan, the best possible and current practice; the last column holds their notes. */
export const Compared = ({ table }) =>
  table.rows.length > 0 && html`<div class=${table.head.length > 4 ? "ranking" : "compared"}><${Table} table=${table} label="Comparison" /></div>`;

export const Lead = ({ outline }) => html`${outline.question.length > 0 && html`<p class="faint">${lines(outline.question)}</p>`}
  <h2>${headline(outline.headline)}</h2>
  <${Compared} table=${outline.comparison} />
  ${outline.warnings.map((text) => html`<p class="warning">${words(text)}</p>`)}
  <${Tiles} tiles=${outline.metrics.map(({ label, value, details }) => [label, value, lines(details)])} />`;

export const Facts = ({ rows }) =>
  html`<div class="facts">${rows.map(([label, text]) => html`<small>${capital(label)}</small><span>${words(text)}</span>`)}</div>`;

export function Sections({ list, remedies }) {
  function content(section) {
    if (section.details.length) return html`<${Remedies} section=${section} instances=${remedies} />`;
    if (section.head.length) return html`<div class="ranking"><${Table} table=${section} label=${section.title} /></div>`;
    if (section.listing) return html`<pre>${section.listing}</pre>`;
    return html`<${Facts} rows=${section.rows} />`;
  }
  return list.map((section) => html`<h3>${words(section.title)}</h3>${content(section)}`);
}

function Remedies({ section: { head, rows, details, note }, instances }) {
  const { run, error, isBusy } = useAction();
  const open = (at) => run(() => solve(instances[at]));
  const card = ([label, ...values], at) => html`<button onClick=${() => open(at)}>
    <strong>${label} →</strong>
    ${values.map((value, column) => html`<div><small>${head[column + 1]}</small> ${value}</div>`)}
    <span>${words(details[at])}</span>
  </button>`;
  return html`<div class="cards" aria-busy=${!!isBusy}>${rows.map(card)}</div>
    <p class="faint">Click a change for its plan and launch file.<br />${note}</p>
    <${Trouble} error=${error} />`;
}

function formOf({ gpus, price, ...others }) {
  const prices = Object.fromEntries(price?.split(",").map((each) => each.split("=")) ?? []);
  const rows = gpus.split(",").map((each) => each.split(":"));
  return { ...others, gpus: rows.map(([kind, count]) => ({ kind, count, price: prices[kind] })) };
}

export function Variant({ job, given }) {
  const [edited, setEdited] = useRemembered(`${job.id}/variant`);
  const form = edited ?? formOf(given);
  const { run, error, isBusy } = useAction();
  const change = (values) => setEdited({ ...form, ...values });
  const { input } = inputsOf(form, change);
  function send(event) {
    event.preventDefault();
    const body = {
      gpus: form.gpus.map(({ kind, count }) => `${kind}:${count}`).join(),
      price: form.gpus.flatMap(({ kind, price }) => (price ? `${kind}=${price}` : [])).join() || null,
      batch: Number(form.batch),
      tokens: form.tokens?.trim() || null,
    };
    run(async () => {
      await solve(await api(`solves/${job.id}/variant`, { body }), job);
      setEdited(null);
    });
  }
  return html`<form class="variant solves" onSubmit=${send}>
    <${Gpus} rows=${form.gpus} onChange=${(gpus) => change({ gpus })} />
    <div class="fill">${input("batch", "Global batch size", { type: "number", min: 1, required: true })}${input("tokens", "Training tokens", { placeholder: "such as 2T" })}</div>
    <div class="buttons">
      <button aria-busy=${!!isBusy}>Plan again and compare</button>
      ${edited && html`<button type="button" class="quiet" onClick=${() => setEdited(null)}>Discard unsolved edits</button>`}
    </div>
    <${Trouble} error=${error} />
  </form>`;
}
