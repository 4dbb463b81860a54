// Import: the file of another tool, its format and options, and from there to the editor.
import { html, useEffect, useState } from "./vendor/htm-preact.js";
import { api, unique, useOnce } from "./api.js";
import { Diagnose } from "./diagnose.js";
import { draftOfFiles, edit, go, hasDocument, isSidecar, newDraft, recall, remember, saveFile } from "./drafts.js";
import { FilePicker, Trouble, useAction, useWindow, Waiting, words } from "./parts.js";
import { trainFile } from "./form.js";

const recognise = (files) => api("recognise", { body: { files } });
const TRAINING = "training-config";
const likeliest = (candidates) => {
  const names = Object.keys(candidates);
  const script = names.find((name) => candidates[name][0] === TRAINING); // The others are its companions.
  return script ?? names.find((name) => candidates[name].length === 1) ?? names.find((name) => candidates[name].length);
};

/** Open files where they belong: in the editor, the training form or the import form. */
export async function openFiles(files) {
  if (hasDocument(files)) return edit(draftOfFiles(files));
  const candidates = await recognise(files);
  const file = likeliest(candidates);
  if (candidates[file]?.join() === "hf-config") return trainFile(file, files[file]);
  if (file) return offerImport(files, candidates);
  const binary = Object.keys(files).find((name) => files[name].base64 && !isSidecar(name));
  if (!binary) return edit(draftOfFiles(files));
  throw {
    detail: `the format of \`${binary}\` is not recognised`,
    fix: "Use an instance, a study or a result, or a file in a format that `planner import` lists.",
  };
}

/** Go to the import form, also with files that no format recognises. */
export async function offerImport(files, known) {
  const candidates = known ?? (await recognise(files));
  const path = `import/${unique()}`;
  const file = likeliest(candidates) ?? Object.keys(files)[0];
  remember(path, { files, candidates, file, format: candidates[file]?.[0] ?? "", options: {} });
  go(path);
}

/** Open the diagnosis of a pasted training script, unless the user has moved on meanwhile. */
export async function offerDiagnosis(pasted, isUnchanged) {
  const files = { pasted };
  if (hasDocument(files)) return;
  // The editor has the text, and its own check reports a failed request.
  const candidates = await recognise(files).catch(() => null);
  if (candidates?.pasted[0] === TRAINING && isUnchanged()) await offerImport(files, candidates);
}

export function Import({ path }) {
  const [state, setState] = useState(() => recall(path));
  const formats = useOnce("imports");
  const { run, error, isBusy, clear } = useAction();
  const [saved, setSaved] = useState([]);
  const { files = {}, candidates = {}, file, options } = state ?? {};
  const likely = candidates[file] ?? [];
  const format = formats.data?.find((each) => each.name === state?.format);

  function change(values) {
    remember(path, { ...state, ...values });
    setState(recall(path));
    setSaved([]);
    clear();
  }
  /** A cluster description has nothing to solve, so it is downloaded and not opened. */
  function download({ instance, file_name, files: others, notes }) {
    const all = { [file_name]: instance, ...others };
    for (const name of Object.keys(all)) saveFile({ files: all }, name);
    const names = Object.keys(all).map((name) => `\`${name}\``).join(" and ");
    setSaved([`Downloaded the cluster description ${names}. To plan here, choose a problem.`, ...notes]);
  }
  const send = (open) =>
    run(async () => {
      const given = Object.fromEntries(Object.entries(options).filter(([, value]) => value.trim()));
      const found = await api("imports", { body: { format: format.name, file, files, options: given } });
      if (/^kind: cluster$/m.test(found.instance)) return download(found);
      const address = `edit/${unique()}`;
      remember(address, newDraft(found.instance, found.file_name, found.files));
      open(address);
    });
  // With one candidate and no option there is nothing to ask, and "back" skips this form.
  useEffect(() => {
    document.title = "Import · topoplan";
    if (format && likely.join() === format.name && !Object.keys(format.options).length)
      send((address) => location.replace(`#/${address}`));
  }, [formats.data]);
  useWindow("files", (event) => {
    const { files: added, attach } = event.detail;
    if (!state || state.format === TRAINING || !(attach || hasDocument(added))) return;
    event.preventDefault();
    if (attach) return change({ files: { ...files, ...added } });
    // A data file may have come before its instance.
    const waiting = Object.entries(files).filter(([name]) => isSidecar(name));
    edit(draftOfFiles({ ...Object.fromEntries(waiting), ...added }));
  });

  if (!state) return html`<${Trouble} error=${{ detail: "the file is not in this tab", fix: "Drop it again." }} />`;
  if (state.format === TRAINING) return html`<${Diagnose} path=${path} />`;
  if (!formats.data) return formats.error ? html`<${Trouble} error=${formats.error} />` : html`<${Waiting}>Loading<//>`;
  const pickFile = (name) => change({ file: name, format: candidates[name]?.[0] ?? "", options: {} });
  const pickFormat = (event) => change({ format: event.target.value, options: {} });
  const others = formats.data.filter((each) => !likely.includes(each.name));
  const verdict = ["Choose its format.", `Recognised as \`${likely[0]}\`.`][likely.length];
  function submit(event) {
    event.preventDefault();
    send(go);
  }
  return html`<div class="title">
      <div>
        <h1>Import ${file}</h1>
        <p class="faint">${words(verdict ?? "It fits several formats: choose the one that it is in.")}</p>
      </div>
    </div>
    <form class="panel import solves" onSubmit=${submit}>
      <div class="files">
        ${Object.keys(files).map((name) => html`<span class="chip"><button type="button" aria-pressed=${name === file} onClick=${() => pickFile(name)}>${name}</button></span>`)}
        <span class="buttons"><${FilePicker} attach>Add a file<//></span>
      </div>
      <label>Format
        <select required value=${state.format} onInput=${pickFormat}>
          ${!likely.length && html`<option value="">Choose …</option>`}
          ${likely.length > 0 && html`<optgroup label="Fits this file">${likely.map((name) => html`<option value=${name}>${name}</option>`)}</optgroup>`}
          <optgroup label="Other formats">${others.map(({ name }) => html`<option value=${name}>${name}</option>`)}</optgroup>
        </select>
      </label>
      <p class="faint">${words(format?.summary)}</p>
      ${format && html`<${Options} key=${format.name} format=${format} values=${options} hasFailed=${!!error} onChange=${(values) => change({ options: values })} />`}
      ${saved.map((note) => html`<p class="warning">${words(note)}</p>`)}
      <${Trouble} error=${error} />
      <div class="buttons">
        <button class="primary" aria-busy=${!!isBusy}>Import</button>
        <small>You can check and edit the instance before it is solved.</small>
      </div>
    </form>`;
}

/** Required options and the choice of the problem are in view; the others have defaults. */
function Options({ format, values, hasFailed, onChange }) {
  const set = (name) => (event) => onChange({ ...values, [name]: event.target.value });
  const hasChoice = "problem" in format.options && format.problems.length > 1;
  // The description of an option that only one problem takes starts with that problem's name.
  const isForOther = (name) =>
    values.problem &&
    format.problems.some((each) => each !== values.problem && format.options[name].startsWith(`${each}:`));
  const optional = Object.keys(format.options).filter(
    (name) => !format.required.includes(name) && !(hasChoice && name === "problem") && !isForOther(name),
  );
  const titles = new Map(useOnce("problems/titles").data?.map((each) => [each.name, each.title]));
  const field = (name) => html`<label key=${name}>${name} ${format.required.includes(name) && html`<span class="badge feasible">required</span>`}
    <input name=${name} required=${format.required.includes(name)} value=${values[name] ?? ""} autocapitalize="off" spellcheck=${false} onInput=${set(name)} />
    <small>${words(format.options[name].replace(`${values.problem}: `, ""))}</small>
  </label>`;
  return html`${
    hasChoice &&
    html`<label>Problem
      <select value=${values.problem ?? ""} onInput=${(event) => onChange({ problem: event.target.value })}>
        <option value="">Default for this file</option>
        ${format.problems.map((name) => html`<option value=${name}>${titles.get(name) ?? name}</option>`)}
      </select>
    </label>`
  }
    <div class="options">${format.required.map(field)}</div>
    ${
      optional.length > 0 &&
      html`<details open=${hasFailed || optional.length <= 4}>
      <summary>Options</summary>
      <div class="options">${optional.map(field)}</div>
    </details>`
    }`;
}
