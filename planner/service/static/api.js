// Talking to the server. Addresses are relative, so that the page works below any path of a proxy.
import { useEffect, useLayoutEffect, useState } from "./vendor/htm-preact.js";

const RETRY = 1500;
export const limits = { max_body: Infinity };
export const pathOf = (job) => `${job.kind === "study" ? "studies" : "solves"}/${job.id}`;
export const hasEnded = (job) => job?.state === "finished" || job?.state === "failed";
export const pause = (ms) => new Promise((done) => setTimeout(done, ms));
export const unique = () => crypto.getRandomValues(new Uint32Array(2)).join("");

let skew = 0;
export const serverTime = () => (Date.now() + skew) / 1000;

/** Return the response, however long the server is gone; throw the problem document of an error. */
async function request(path, { body, method = body ? "POST" : "GET", signal } = {}) {
  const content = body && new Blob([JSON.stringify(body)]);
  if (content?.size > limits.max_body) throw tooLarge();
  const headers = { "Content-Type": "application/json", "Idempotency-Key": unique() };
  for (;;) {
    const asked = { method, headers, signal, body: content };
    const response = await fetch(`v1/${path}`, asked).catch(() => null);
    signal?.throwIfAborted();
    const isThere = response !== null && response.status < 502;
    dispatchEvent(new CustomEvent("server", { detail: isThere }));
    // The header is up to two seconds old: only a clock that is further off is corrected.
    const off = Date.parse(response?.headers.get("Date")) - Date.now();
    skew = Math.abs(off) > 3000 ? off : 0;
    if (response?.ok) return response;
    if (isThere) throw await response.json().catch(() => new Error(`HTTP ${response.status}`));
    await pause(RETRY);
  }
}

export const tooLarge = () => ({
  detail: `this server takes at most ${limits.max_body / 1e6} MB per request`,
  fix: "Use the command line for larger files.",
});

export async function api(path, options) {
  const response = await request(path, options);
  return response.status === 204 ? null : response.json();
}

/** Save a file. A plain link would show a refusal as a failed download, without its reason. */
export async function download(path, { name, body } = {}) {
  const response = await request(path, { body });
  const own = response.headers.get("Content-Disposition").split('"')[1];
  save(await response.blob(), own.endsWith(".zip") ? own : (name ?? own));
  return JSON.parse(response.headers.get("Planner-Notes") ?? "[]");
}

export function save(blob, name) {
  const href = URL.createObjectURL(blob);
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}

const answers = new Map();

/** Return what never changes, such as the pictures of a finished solve; the last 40 are kept. */
export function once(path) {
  if (!answers.has(path)) {
    answers.set(path, api(path));
    answers.get(path).catch(() => answers.delete(path));
    if (answers.size > 40) answers.delete(answers.keys().next().value);
  }
  return answers.get(path);
}

/** Return `{data}`, `{error}`, or `{}` while waiting or without a path. */
export function useOnce(path) {
  const [found, setFound] = useState({});
  useLayoutEffect(() => {
    let isWanted = true;
    const keep = (key) => (value) => isWanted && setFound({ path, [key]: value });
    if (path) once(path).then(keep("data"), keep("error"));
    return () => (isWanted = false);
  }, [path]);
  return found.path === path ? found : {};
}

/** Pass the `{data}` or `{error}` of `ask(signal)` to `keep`; return a function that cancels that. */
export function cancellable(ask, keep, delay = 0) {
  const ending = new AbortController();
  const keepAs = (key) => (value) => ending.signal.aborted || keep({ [key]: value });
  const timer = setTimeout(() => ask(ending.signal).then(keepAs("data"), keepAs("error")), delay);
  return () => {
    clearTimeout(timer);
    ending.abort();
  };
}

/** Check a draft when the typing rests; `isFresh` says that the answer is about this one. */
export function useCheck(draft) {
  const [found, setFound] = useState({});
  useEffect(() => {
    if (!draft?.instance.trim()) return setFound({});
    const ask = (signal) => api("check", { body: draft, signal });
    const keep = ({ data, error }) => setFound({ draft, checked: data, error });
    return cancellable(ask, keep, found.draft ? 400 : 0);
  }, [draft]);
  return { ...found, isFresh: found.draft === draft };
}

/** The job that this tab has just made, by its path: its stream opens without a further request. */
export const made = new Map();

/** Follow a job by one stream, which is closed while the tab is hidden: browsers allow only six. */
export function useJob(path) {
  const [found, setFound] = useState({ points: [] });
  useLayoutEffect(() => {
    if (!path) return;
    const ending = new AbortController();
    const { signal } = ending;
    let job, source, timer;
    let points = [];
    let last = 0;

    function hear({ type, data, lastEventId }) {
      if (type === "end") ending.abort();
      if (Number(lastEventId) <= last) return;
      last = Number(lastEventId);
      const value = JSON.parse(data);
      if (type === "progress") points.push(value);
      if (value.state === "running") points = [];
      if (!hasEnded(job)) job = value.state ? value : { ...job, [type]: value };
      setFound({ job, points });
    }
    function close() {
      clearTimeout(timer);
      source?.close();
    }
    async function open() {
      close();
      if (document.hidden && job) return;
      try {
        job = made.get(path) ?? (await api(path, { signal }));
        made.clear();
      } catch (error) {
        return signal.aborted || setFound({ error, points });
      }
      setFound({ job, points });
      close();
      if (document.hidden || signal.aborted) return;
      source = new EventSource(`v1/${path}/events`);
      for (const type of ["state", "progress", "cases", "end"]) source.addEventListener(type, hear);
      source.onerror = () => {
        close();
        timer = setTimeout(open, RETRY);
      };
    }
    signal.onabort = close;
    document.addEventListener("visibilitychange", open, { signal });
    open();
    return () => ending.abort();
  }, [path]);
  return found;
}
