// The form of a core problem, as `forms.yaml` declares it. Several values in a field make a study.
import { html, useEffect, useState } from "./vendor/htm-preact.js";
import { api, cancellable, once, useOnce } from "./api.js";
import { draftOf, edit, formOf, go, recall, remember, start, useRemembered } from "./drafts.js";
import { decides, FormFields, offered, visible, visibleFields } from "./labels.js";
import { FilePicker, Trouble, useAction, useWindow, words } from "./parts.js";
import { ambiguityOf, rangeOf, valuesOf } from "./values.js";

const TRAINING = "ask/heterogeneous_training";
const BLANK = { values: {}, files: {} };
const isScenario = (field) => field.path.startsWith("axes.");

/** Make a Hugging Face config.json the model of the open training form, or else go to that form. */
export function trainFile(file, text) {
  const named = (key) => new RegExp(`"${key}"\\s*:\\s*"(?:[^"]*/)?(\\w[\\w.-]{1,99})"`).exec(text)?.[1];
  const name = /^config\.json$/i.test(file) ? `${named("_name_or_path") ?? named("model_type") ?? "model"}.json` : file;
  const offer = new CustomEvent("model", { detail: { name, text }, cancelable: true });
  if (!dispatchEvent(offer)) return;
  remember(TRAINING, withModelFile(recall(TRAINING) ?? BLANK, offer.detail));
  go(TRAINING);
}

function withModelFile({ values, files }, { name, text }) {
  // Two models of one family get the same name, which would hide the change in a comparison.
  const isTaken = name in files && files[name] !== text;
  const label = isTaken ? name.replace(/(\.\w+)?$/, "-2$1") : name;
  return { values: { ...values, Model: [label] }, files: { [label]: text } };
}

/** Return the texts of the fields that apply, their `values` as they are sent, and their `labels`. */
function readForm(fields, form) {
  const shown = visible(fields, form.values);
  const typed = (text) => rangeOf(text) ?? valuesOf(text);
  const read = (label) => (Object.keys(fields[label].choices).length ? shown[label] : typed(shown[label].join(", ")));
  const asking = Object.keys(shown).filter((label) => !decides(fields[label]));
  const addsAxis = (label) => isScenario(fields[label]) && shown[label][0] !== fields[label].value;
  const isStudy = asking.some((label) => read(label).length !== 1 || addsAxis(label));
  const labels = isStudy ? Object.keys(shown) : asking;
  return { shown, asking, isStudy, labels, values: Object.fromEntries(labels.map((label) => [label, read(label)])) };
}

/** Return the request for a form and its notes. It keeps the changes and limits of the job's request `earlier`. */
export async function pose(problem, form, { earlier, changes = [], signal } = {}) {
  const { shown, labels, values } = readForm((await once("forms"))[problem], form);
  for (const path of labels) {
    const finding = ambiguityOf(shown[path].join(", "));
    if (finding) throw { findings: [{ ...finding, path }] };
  }
  const body = { values, files: form.files, changes, earlier: earlier && formOf(earlier) };
  const { request, notes } = await api(`forms/${problem}`, { body, signal });
  return { request: { ...request, ...solverSettings(earlier, request), files: form.files }, notes };
}

function solverSettings(earlier, request) {
  if (!earlier || "study" in earlier) return {};
  const { method, time_limit, gap, seed, options } = earlier;
  if (!("study" in request)) return { method, time_limit, gap, seed, options };
  const limits = { ...(time_limit && { time: time_limit }), ...(gap && { gap }) };
  return Object.keys(limits).length ? { limits } : {};
}

/** Return the form of a job as the page shows it, with its unsolved edits. */
export const editedForm = (job, request) => recall(`${job.id}/form`) ?? { values: request.form, files: request.files };

/** Return the values of a form, with a default in place of each choice that is no longer offered. */
function withoutWithdrawnChoices(fields, values) {
  const shown = visible(fields, values);
  const isWithdrawn = (label, text) => text in (fields[label]?.choices ?? {}) && !offered(fields[label], shown).includes(text);
  return Object.fromEntries(Object.entries(values).filter(([label, [text]]) => !isWithdrawn(label, text)));
}

/** Beside a `job`, the form starts from that job's `request`. This tab remembers unsolved edits. */
export function Form({ problem, job, request }) {
  const key = `ask/${problem}`;
  const fields = useOnce("forms").data?.[problem] ?? {};
  const [edited, setEdited] = useRemembered(job ? `${job.id}/form` : key);
  const form = edited ?? (job ? editedForm(job, request) : BLANK);
  const [fileCheck, setFileCheck] = useState({});
  const { run, error: actionError, isBusy, clear } = useAction();
  const error = actionError ?? fileCheck.error;
  const { shown, asking, isStudy, labels, values } = readForm(fields, form);
  const posed = (signal) => pose(problem, form, { earlier: request, signal });
  const faulty = error?.findings?.[0]?.path;
  useWindow("model", (event) => {
    if (key !== TRAINING) return;
    event.preventDefault();
    const earlier = { values: form.values, files: { ...form.files, ...request?.files } };
    const { values, files } = withModelFile(earlier, event.detail);
    change(values, files);
    document.getElementById("Model")?.focus();
  });
  useEffect(() => document.querySelector("[aria-invalid=true]")?.focus(), [error]);
  // A file is checked at once, so that its errors and notes show before anything is solved.
  // The check is not an action, because `run` would ignore a click on Solve until it ends.
  useEffect(() => {
    setFileCheck({});
    const isNewFile = shown.Model?.[0] in form.files && form.files !== request?.files;
    if (!isNewFile) return;
    return cancellable(posed, ({ data, error }) => setFileCheck({ notes: data?.notes, error }));
  }, [form.files, shown.Model?.[0]]);

  function change(values, files = form.files) {
    setEdited({ values: withoutWithdrawnChoices(fields, values), files });
    setFileCheck(({ notes }) => ({ notes }));
    clear();
  }
  function send(event) {
    event.preventDefault();
    run(async () => {
      await start((await posed()).request, job);
      if (job) setEdited(null);
    });
  }
  function discard() {
    setEdited(null);
    clear();
  }
  const field = (label) => html`<${Field} key=${label} label=${label} field=${fields[label]} offers=${offered(fields[label], shown)} texts=${shown[label]} read=${values[label]}
    files=${form.files} error=${label === faulty && error} onChange=${(texts) => change({ ...form.values, [label]: texts })} />`;
  const folded = labels.filter((label) => fields[label].is_folded);
  const deciding = labels.filter((label) => decides(fields[label]));
  return labels.length > 0 && html`<${FormFields.Provider} value=${visibleFields(fields, form.values)}><form class="ask solves" onSubmit=${send}>
    <p class="faint">To compare, give any field several values: <code>4, 8, 16</code>, or + for another choice. You can then set a goal and limits.</p>
    <div class="options">${asking.filter((label) => !folded.includes(label)).map(field)}</div>
    ${folded.length > 0 && html`<details ref=${(box) => box && folded.includes(faulty) && (box.open = true)}>
      <summary>More: ${folded.slice(0, 3).join(", ").toLowerCase()} …</summary>
      <div class="options">${folded.map(field)}</div>
    </details>`}
    ${isStudy && html`<h3>Goal and limits</h3>
      <p class="faint">With these, the answer recommends one case. In YAML, they are under <code>choose</code>.</p>
      <div class="options">${deciding.map(field)}</div>`}
    ${fileCheck.notes?.map((note) => html`<p class="warning">${words(note)}</p>`)}
    <${Trouble} error=${!labels.includes(faulty) && error} />
    <div class="buttons">
      <button class="primary" aria-busy=${!!isBusy}>${isStudy ? "Compare all cases" : job ? "Solve again" : "Solve"}</button>
      <button type="button" class="quiet" onClick=${() => run(async () => edit(draftOf((await posed()).request)))}>Edit as YAML</button>
      ${!job && html`<button type="button" class="quiet" onClick=${() => change({})}>Reset</button>`}
      ${job && edited && html`<button type="button" class="quiet" onClick=${discard}>Discard unsolved edits</button>`}
    </div>
  </form><//>`;
}

function Field({ label, field, offers, texts, read, files, error, onChange }) {
  const id = label.replace(/\W/g, "-");
  const choices = [...new Set([...(field.takes_file ? Object.keys(files) : []), ...offers])];
  const next = [...choices.slice(choices.indexOf(texts.at(-1))), ...choices].find((each) => !texts.includes(each));
  const described = { id, "aria-invalid": !!error, "aria-describedby": `${id}-hint` };
  const select = (text, at) => html`<div class="choice">
    <select ...${at ? { "aria-label": `${label} ${at + 1}` } : described} value=${text} onInput=${(event) => onChange(texts.with(at, event.target.value))}>
      ${choices.map((each) => html`<option key=${each} value=${each}>${each in field.captions ? `${each} (${field.captions[each]})` : each}</option>`)}
    </select>
    ${!decides(field) && !isScenario(field) && html`<button type="button" class="quiet" aria-label=${at ? `Remove ${text}` : `Add a value to ${label}`} disabled=${!at && !next}
      onClick=${() => onChange(at ? texts.toSpliced(at, 1) : [...texts, next])}>${at ? "×" : "+"}</button>`}
  </div>`;
  return html`<div>
    <label for=${id}>${label}</label>
    ${choices.length ? texts.map(select) : html`<input ...${described} value=${texts.join(", ")} placeholder=${field.blank}
      autocomplete="off" autocapitalize="off" spellcheck=${false} onInput=${(event) => onChange([event.target.value])} />`}
    <div id="${id}-hint">
      <small>${!choices.length && read.length > 1 ? `${read.length} values: ${read.join(" | ")}` : field.hint}</small>
      ${field.takes_file && html`<${FilePicker} open=${(picked) => trainFile(...Object.entries(picked)[0])}>Use a Hugging Face config.json<//>`}
      <${Trouble} error=${error} />
    </div>
  </div>`;
}
