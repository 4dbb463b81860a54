// The diagnosis of a training script or configuration, and a form for what the file leaves open.
import { html, useState } from "./vendor/htm-preact.js";
import { api, pathOf, useOnce } from "./api.js";
import { go, hasKey, recall, remember } from "./drafts.js";
import { inputsOf, withoutBlanks } from "./inputs.js";
import { FilePicker, Trouble, useAction, useWindow } from "./parts.js";
import { Lead, Sections } from "./summary.js";

const having = (files, key) => Object.keys(files).find((name) => hasKey(files[name], key));
const modelFile = (files) => Object.keys(files).find((name) => /"model_type"\s*:/.test(files[name]));

function bodyOf({ file, files, kind, count, model = modelFile(files), sequence, mean, values, others = "" }) {
  const typed = [...others.matchAll(/([^\s=]+)\s*=\s*(\S+)/g)].map((match) => match.slice(1));
  const define = withoutBlanks({ accelerate_config: having(files, "distributed_type"), ...values, ...Object.fromEntries(typed) });
  const gpus = kind && count ? `${kind}:${count}` : kind;
  return withoutBlanks({ file, files, gpus, model, sequence: Number(sequence), mean_sequence: Number(mean), define });
}

export function Diagnose({ path }) {
  const [form, setForm] = useState(() => ({ kind: "H100-80G", values: {}, ...recall(path) }));
  const choices = useOnce("training").data;
  const { run, error, isBusy } = useAction();
  const { file, files, found } = form;
  function change(values) {
    remember(path, { ...form, found: null, ...values });
    setForm(recall(path));
  }
  /** Add an input for each value that an error asks for. */
  function ask(error) {
    if (!(form.kind && form.count) && /NAME:COUNT|--gpus/.test(error.fix))
      throw { detail: "the file does not say which GPUs it uses", fix: "Enter their type and count." };
    const asked = [...JSON.stringify(error).matchAll(/--define (?!NAME=)([\w.-]+)=/g)];
    change({ values: { ...Object.fromEntries(asked.map(([, name]) => [name, ""])), ...form.values } });
    throw JSON.parse(JSON.stringify(error).replaceAll("--define ", ""));
  }
  function send(event) {
    event.preventDefault();
    run(() => api("diagnosis", { body: bodyOf(form) }).then((found) => change({ found }), ask));
  }
  useWindow("files", (event) => {
    const { files: added, attach } = event.detail;
    const isCompanion = (text) => /^\s*{.*"(model_type|zero_optimization)"/s.test(text) || hasKey(text, "distributed_type");
    if (!attach && !Object.values(added).every(isCompanion)) return;
    event.preventDefault();
    change({ files: { ...files, ...added } });
  });
  const { input, select } = inputsOf({ model: modelFile(files), ...form }, change);
  const variables = inputsOf(form.values, (values) => change({ values: { ...form.values, ...values } }));
  const open = async () => go(pathOf(await api("results", { body: { result: found.result } })));
  return html`<div class="title"><div><p class="faint">What to change in a training configuration</p><h1>${file}</h1></div></div>
    <form class="panel diagnose solves" onSubmit=${send}>
      <div class="files">
        ${Object.keys(files).map((name) => html`<span class="chip">${name}</span>`)}
        <span class="buttons"><${FilePicker} attach>Add a DeepSpeed, Accelerate or config.json file<//></span>
      </div>
      <div class="fill">
        ${select("kind", "GPU type", choices?.gpus, "As in the file")}
        ${input("count", "Count", { title: "GPUs; 16x4 is 16 nodes of 4", placeholder: "as in the file" })}
        ${select("model", "Model", [modelFile(files) ?? [], choices?.models ?? []].flat(), "As in the file")}
        ${input("sequence", "Sequence length", { type: "number", min: 1, placeholder: "as in the file" })}
        ${input("mean", "Mean sample length", { type: "number", min: 1, placeholder: "unknown" })}
        ${input("others", "Other values", { placeholder: "NAME=VALUE …", pattern: "(\\s*[^\\s=]+\\s*=\\s*\\S+)*\\s*" })}
      </div>
      <${Trouble} error=${error} />
      <div class="options">${Object.keys(form.values).map((name) => variables.input(name, name))}</div>
      ${!found && html`<p><button class="primary" aria-busy=${!!isBusy}>Diagnose</button> <small>The file is never executed.</small></p>`}
    </form>
    ${
      found &&
      html`<section class="panel answer" role="status">
      <${Lead} outline=${found.outline} />
      <${Sections} list=${[...found.outline.answer, ...found.outline.basis]} />
      <div class="buttons"><button aria-busy=${!!isBusy} onClick=${() => run(open)}>Open the result, with report and exports</button></div>
    </section>`
    }`;
}
