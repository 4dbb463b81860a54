// A draft is the body of a solve, whose `instance` may be the text of a study or a result too.
// Each address has its own, so that reload and "back" bring the text back.
import { useState } from "./vendor/htm-preact.js";
import { api, limits, made, pathOf, save, tooLarge, unique } from "./api.js";

const drafts = new Map();
export const baseName = (path) => path.split(/[\\/]/).pop();
export const isSidecar = (name) => /\.(csv|np[yz])$/i.test(name);
export const hasKey = (text, key) => new RegExp(`^[\\s{]*"?${key}"?\\s*[:=]`, "m").test(text);
const isDocument = (text) =>
  typeof text === "string" &&
  (["problem", "study", "axes"].some((key) => hasKey(text, key)) || /"(problem|schema_version|provenance)"\s*:/.test(text));
/** Whether an instance, a study or a result is among the files. */
export const hasDocument = (files) => Object.values(files).some(isDocument);
export const go = (address) => (location.hash = `#/${address}`);
export const recall = (path) => drafts.get(path) ?? JSON.parse(sessionStorage.getItem(path));

export function remember(path, draft) {
  drafts.set(path, draft);
  try {
    sessionStorage.setItem(path, JSON.stringify(draft));
  } catch {
    // The storage is full. The browser then asks before a reload loses the text.
    sessionStorage.removeItem(path);
    onbeforeunload = (event) => event.preventDefault();
  }
}

export function forget(path) {
  drafts.delete(path);
  sessionStorage.removeItem(path);
}

/** State that survives reload and "back" under `key`. It is null at first, and null forgets it. */
export function useRemembered(key) {
  const [value, setValue] = useState(() => recall(key));
  function set(next) {
    if (next === null) forget(key);
    else remember(key, next);
    setValue(next);
  }
  return [value, set];
}

export function newDraft(instance = "", file_name = "instance", files = {}) {
  return { instance, file_name, files, changes: [] };
}

export function edit(draft) {
  const path = `edit/${unique()}`;
  remember(path, draft);
  go(path);
}

/** Return the draft of the request that a job was made with, be it by a program. */
export function draftOf({ files, sizing, form, form_changes, previous, ...request }) {
  const text = (value) => (typeof value === "string" ? value : JSON.stringify(value, null, 2));
  if ("study" in request)
    return newDraft(text(request.study === 1 ? request : request.study), "study", files);
  const changes = Array.isArray(request.changes)
    ? request.changes
    : Object.entries(request.changes).map(([path, value]) => `${path}=${JSON.stringify(value)}`);
  return { ...request, instance: text(request.instance), files, changes };
}

/** Return the part of a request that records its form. Earlier releases stored no `form_changes`. */
export const formOf = ({ form, form_changes = [] }) => ({ form, form_changes });

/** Make the job of a draft that was checked; `form` is the form that still describes its text. */
export const submit = (draft, kind, from, form) =>
  start(kind === "instance" ? { ...draft, ...form } : { [kind]: draft.instance, files: draft.files }, from, draft);

/** Make the job of a request, and go to it. A solve is compared with the job `from`; a study keeps its cases. */
export async function start(body, from, draft) {
  const route = body.study ? "studies" : body.result ? "results" : "solves";
  if (body.study && from?.kind === "study") body = { ...body, previous: from.id };
  const job = await api(route, { body }).catch((error) => startAfresh(route, body, error));
  made.set(pathOf(job), job);
  // The edits have a job of their own now; "back" shows the text that the old one was made of.
  if (from && recall(pathOf(from)) === draft) forget(pathOf(from));
  if (body.result) return location.replace(`#/${pathOf(job)}`);
  const isAlike = from?.has_result && from.problem === job.problem && !body.study;
  go(pathOf(job) + (isAlike ? `?against=${from.id}` : ""));
}

/** Make a job without the earlier one that it was to continue, if that is gone. */
async function startAfresh(route, body, error) {
  if (error.code !== "not-found" || !body.previous) throw error;
  const job = await api(route, { body: { ...body, previous: null } });
  remember(`${job.id}/notice`, `The earlier ${job.kind} has been deleted, so this one runs afresh.`);
  return job;
}

/** Return dropped files by name as text, or as bytes for the server to read. */
export async function readFiles(list) {
  if (list.reduce((sum, file) => sum + file.size, 0) > limits.max_body) throw tooLarge();
  const files = {};
  for (const file of list) {
    const unreadable = { detail: `\`${file.name}\` cannot be read`, fix: "Drop files, not a folder." };
    const bytes = new Uint8Array(await file.arrayBuffer().catch(() => Promise.reject(unreadable)));
    const binary = () => ({ base64: btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join("")) });
    if (isSidecar(file.name)) {
      // Byte for byte, since the result holds their digests.
      files[file.name] = binary();
      continue;
    }
    const encoding = { "255,254": "utf-16le", "254,255": "utf-16be" }[bytes.slice(0, 2)] ?? "utf-8";
    try {
      const text = new TextDecoder(encoding, { fatal: true }).decode(bytes);
      files[file.name] = text.includes("\0") ? binary() : text.replace(/\r\n?/g, "\n");
    } catch {
      // The editor needs the text of a document. An importer reports other files itself.
      const damaged = new TextDecoder(encoding).decode(bytes);
      if (isDocument(damaged)) throw notUtf8(file.name, damaged);
      files[file.name] = binary();
    }
  }
  return files;
}

/** Return the error for a text in which U+FFFD has replaced the invalid bytes. */
function notUtf8(name, damaged) {
  const line = damaged.slice(0, damaged.indexOf("\ufffd")).split(/\r\n?|\n/).length;
  return { detail: `line ${line} of \`${name}\`: the text is not UTF-8`, fix: "Open the file and save it as UTF-8." };
}

/** Save one of the files of a draft, byte for byte. */
export function saveFile({ files }, name) {
  const file = files[name] ?? files[baseName(name)];
  const bytes = file.base64 && Uint8Array.from(atob(file.base64), (each) => each.charCodeAt(0));
  save(new Blob([bytes ?? file]), baseName(name));
}

/** Throw if there are several results, since only the first would be verified. */
export function refuseSeveralResults(files) {
  const results = Object.keys(files).filter((name) => /"format"\s*:\s*"planner-result\//.test(files[name]));
  if (results.length < 2) return;
  const names = results.map((name) => `\`${name}\``).join(", ");
  throw { detail: "the page opens one result at a time", fix: `Open each of ${names} on its own.` };
}

/** Return the draft of files that came together: a study, if there is one, needs the others. */
export function draftOfFiles(files) {
  const texts = Object.keys(files).filter((name) => typeof files[name] === "string");
  const having = (key) => texts.find((each) => hasKey(files[each], key));
  const name = having("study") ?? having("problem") ?? texts[0];
  const { [name]: text, ...others } = files;
  return newDraft(text, name, others);
}
