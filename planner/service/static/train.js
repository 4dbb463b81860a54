// The training form: model, GPUs and batch become an instance, which is solved at once.
import { html, useEffect, useState } from "./vendor/htm-preact.js";
import { api, useOnce } from "./api.js";
import { edit, go, newDraft, recall, remember, submit } from "./drafts.js";
import { counted, FilePicker, Trouble, useAction, useWindow, words } from "./parts.js";

const KEY = "training";
const FIRST = {
  model: "llama-3-8b",
  files: {},
  name: "",
  gpus: [{ kind: "H100-80G", count: "16" }],
  batch: "256",
  sequence: "4096",
  framework: "megatron",
  precision: "bf16",
};
const SHORT = { notation: "compact", maximumSignificantDigits: 3 };
const FRAMEWORKS = {
  megatron: "Megatron-LM",
  torchtitan: "TorchTitan",
  composer: "Composer",
  automodel: "NeMo AutoModel",
  nanotron: "Nanotron",
  other: "Other",
};

/** Show the form with a Hugging Face config.json as its model. */
export function trainFile(file, text) {
  const named = (key) => new RegExp(`"${key}"\\s*:\\s*"(?:[^"]*/)?([\\w.-]{2,100})"`).exec(text)?.[1];
  const name = /^config\.json$/i.test(file) ? (named("_name_or_path") ?? named("model_type")) : "";
  remember(KEY, { ...(recall(KEY) ?? FIRST), model: file, files: { [file]: text }, name: name ?? "" });
  dispatchEvent(new Event("model"));
  go("");
}

const bodyOf = (form) => ({
  ...form,
  gpus: form.gpus.map(({ kind, count }) => `${kind}:${count}`).join(","),
  batch: Number(form.batch),
  sequence: Number(form.sequence),
});

async function draftOf(form) {
  const { instance, file_name } = await api("training", { body: bodyOf(form) });
  return newDraft(instance, file_name);
}

export function Train() {
  const [form, setForm] = useState(() => recall(KEY) ?? FIRST);
  const [read, setRead] = useState({});
  const choices = useOnce("training").data;
  const { run, error, isBusy, clear } = useAction();
  const file = form.files[form.model];
  useWindow("model", () => setForm(recall(KEY)));
  // A file is read at once, so that its errors and notes show before anything is solved.
  useEffect(() => {
    let isWanted = true;
    const keep = (key) => (value) => isWanted && setRead({ [key]: value });
    const body = bodyOf({ ...FIRST, model: form.model, files: form.files });
    setRead({});
    clear();
    if (file) api("training", { body }).then(keep("data"), keep("error"));
    return () => (isWanted = false);
  }, [file]);

  function change(values) {
    remember(KEY, { ...form, ...values });
    setForm(recall(KEY));
    clear();
  }
  function plan(event) {
    event.preventDefault();
    run(async () => submit(await draftOf(form), "instance"));
  }
  const set = (key) => (event) => change({ [key]: event.target.value });
  const count = (key, label, unit) => html`<label title=${`In ${unit}`}>${label}
    <input type="number" min="1" required value=${form[key]} onInput=${set(key)} />
  </label>`;
  const select = (key, label, names = {}) => html`<label>${label}
    <select value=${form[key]} onInput=${set(key)}>
      ${(choices?.[`${key}s`] ?? [form[key]]).map((each) => html`<option key=${each} value=${each}>${names[each] ?? each}</option>`)}
    </select>
  </label>`;
  const tokens = form.batch * form.sequence;
  return html`<form class="panel train solves" aria-label="Plan a training run" onSubmit=${plan}>
    <div>
      ${
        file
          ? html`<p class="label">Model</p>
            <p class="chosen">
              <span><strong>${form.name}</strong> <code>${form.model}</code></span>
              <button type="button" class="quiet" aria-label="Remove ${form.model}" onClick=${() => change({ model: FIRST.model, files: {}, name: "" })}>×</button>
            </p>`
          : select("model", "Model")
      }
      <${FilePicker}>Use a Hugging Face config.json<//>
    </div>
    <${Gpus} rows=${form.gpus} kinds=${choices?.gpus} onChange=${(gpus) => change({ gpus })} />
    <div class="halves">${count("batch", "Global batch size", "sequences")}${count("sequence", "Sequence length", "tokens")}</div>
    <div class="halves">${select("framework", "Framework", FRAMEWORKS)}${select("precision", "Precision")}</div>
    <div class="wide">
      ${read.data?.notes.map((note) => html`<p class="warning">${words(note)}</p>`)}
      <${Trouble} error=${error ?? read.error} />
      <div class="buttons">
        <button class="primary" aria-busy=${!!isBusy}>Find the fastest layout</button>
        <button type="button" class="quiet" onClick=${() => run(async () => edit(await draftOf(form)))}>Edit as YAML</button>
        ${tokens > 0 && html`<small>${counted(Number(form.batch), "sequence")} = ${tokens.toLocaleString("en", SHORT)} tokens per step</small>`}
      </div>
    </div>
  </form>`;
}

function Gpus({ rows, kinds, onChange }) {
  const set = (at, key) => (event) => onChange(rows.with(at, { ...rows[at], [key]: event.target.value }));
  const another = rows.some(({ kind }) => kind === "A100-80G") ? "H100-80G" : "A100-80G";
  return html`<div role="group" aria-label="GPUs">
    <p class="label">GPUs</p>
    ${rows.map(
      ({ kind, count }, at) => html`<div class="gpus">
      <input type="number" min="1" required aria-label="Number of GPUs ${at + 1}" value=${count} onInput=${set(at, "count")} />
      <select aria-label="GPU type ${at + 1}" value=${kind} onInput=${set(at, "kind")}>
        ${(kinds ?? [kind]).map((each) => html`<option key=${each} value=${each}>${each}</option>`)}
      </select>
      ${rows.length > 1 && html`<button type="button" class="quiet" aria-label="Remove GPU type ${at + 1}" onClick=${() => onChange(rows.toSpliced(at, 1))}>×</button>`}
    </div>`,
    )}
    <button type="button" class="quiet" onClick=${() => onChange([...rows, { kind: another, count: "8" }])}>Add another GPU type</button>
  </div>`;
}
