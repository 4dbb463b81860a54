// Choose: the form of a core problem, a file of one's own, an earlier job, or another example.
import { html, useEffect, useState } from "./vendor/htm-preact.js";
import { api, hasEnded, once, pathOf, useOnce } from "./api.js";
import { edit, go, newDraft } from "./drafts.js";
import { counted, FilePicker, spaced, Status, STOPS, Trouble, useAction, Waiting, words } from "./parts.js";

export const openExample = ({ text, file_name, files }) => edit(newDraft(text, file_name, files));

export function Choose({ problems }) {
  const { run, error } = useAction();
  const forms = useOnce("forms");
  const core = Object.keys(forms.data ?? {});
  const open = (problem) =>
    run(async () => openExample((await once(`problems/${problem.name}/examples`))[0]));
  useEffect(() => void (document.title = "topoplan"), []);
  const card = (problem) => html`<button onClick=${() => (core.includes(problem.name) ? go(`ask/${problem.name}`) : open(problem))}>
    <strong>${problem.title}</strong>
    <span>${words(problem.summary)}</span>
  </button>`;
  if (!problems.length || !forms.data) return forms.error ? html`<${Trouble} error=${forms.error} />` : html`<${Waiting}>Loading<//>`;
  return html`<section class="welcome">
      <h1>What do you want to plan?</h1>
      <p>Fill in a short form. Get a verified plan, and the file that carries it out.</p>
    </section>
    <div class="cards core">${core.map((name) => card(problems.find((each) => each.name === name)))}</div>
    <div class="own">
      <p class="faint"><strong>Have a file?</strong> Drop a Megatron-LM script or log, or the YAML of TRL, Axolotl or LLaMA-Factory, to see what to change in it.
        Or a <code>config.json</code>, a GraphML network, a PSPLIB project, nccl-tests output, an expert trace, or an instance, study or result.</p>
      <${FilePicker} plain>Open a file<//>
      <button onClick=${() => edit(newDraft())}>Paste text</button>
    </div>
    <${Recent} />
    <h2>More problems, from an example file</h2>
    <${Trouble} error=${error} />
    <div class="cards">${problems.filter((each) => !core.includes(each.name)).map(card)}</div>`;
}

function Recent() {
  const [jobs, setJobs] = useState([]);
  const [most, setMost] = useState(3);
  const [query, setQuery] = useState("");
  const asked = query.toLowerCase().split(/\s+/).filter(Boolean);
  const isSearch = asked.length > 0;
  useEffect(() => {
    const ending = new AbortController();
    async function list(route, left, onlyPinned, before = "") {
      const page = await api(`${route}?limit=${Math.min(left, 500)}&before=${before}&only_pinned=${onlyPinned}`, {
        signal: ending.signal,
      });
      return page.length === 500 && left > 500
        ? [...page, ...(await list(route, left - 500, onlyPinned, page[499].id))]
        : page;
    }
    async function load() {
      const newest = isSearch ? Infinity : most + 1;
      const lists = ["solves", "studies"].flatMap((route) => [list(route, newest, false), list(route, Infinity, true)]);
      const listed = (await Promise.all(lists).catch(() => [])).flat();
      const found = [...new Map(listed.map((job) => [job.id, job])).values()];
      if (ending.signal.aborted) return;
      setJobs(
        found.sort((one, other) => hasEnded(one) - hasEnded(other) || other.created - one.created),
      );
      if (!found.every(hasEnded)) setTimeout(load, 2000);
    }
    load();
    return () => ending.abort();
  }, [most, isSearch]);
  if (!jobs.length) return null;
  const textOf = (job) => [job.name, job.problem, job.headline, job.user, ...job.changes.map(spaced)].join(" ").toLowerCase();
  const matching = jobs.filter((job) => asked.every((word) => textOf(job).includes(word)));
  const shown = matching.filter((job, at) => at < (isSearch ? Math.max(most, 15) : most) || job.pinned);
  const when = (job) =>
    new Date(job.created * 1000).toLocaleString([], { dateStyle: "medium", timeStyle: "short" });
  return html`<div class="heading">
      <h2>Recent jobs</h2>
      <input type="search" aria-label="Find a job" placeholder="Find a job" value=${query} onInput=${(event) => setQuery(event.target.value)} />
      ${matching.length > shown.length && html`<button class="quiet" onClick=${() => setMost(shown.length * 5)}>Show more</button>`}
    </div>
    <ul class="recent">
      ${!shown.length && html`<li class="faint none">No job matches.</li>`}
      ${shown.map(
        (job) => html`<li key=${job.id}>
        <a href="#/${pathOf(job)}">
          <span><strong>${job.name}</strong> <small>${job.changes.map(spaced).join(", ")}</small></span>
          <span>${job.stopped_by && html`<span class="badge stopped">${STOPS[job.stopped_by]}</span> `}${job.state === "finished" ? words(job.headline ?? "") : html`<${Status} job=${job} />`} ${job.outdated && html`<span class="badge warned">outdated</span>`} ${job.warnings > 0 && html`<span class="badge warned">${counted(job.warnings, "warning")}</span>`}</span>
          <small>${job.pinned && "pinned · "}${job.user && html`<bdi>${job.user}</bdi> · `}${when(job)}</small>
        </a>
      </li>`,
      )}
    </ul>`;
}

export function JobButtons({ job, onDelete }) {
  const [isPinned, setPinned] = useState(job.pinned);
  const { run, error } = useAction();
  async function pin() {
    setPinned((await api(`${pathOf(job)}/pin?pinned=${!isPinned}`, { method: "POST" })).pinned);
  }
  async function remove() {
    if (confirm(`Delete this ${job.kind} for everyone?`))
      onDelete(await api(pathOf(job), { method: "DELETE" }));
  }
  return html`<div class="buttons">
    <button class="quiet" title="Pinned jobs are kept when old ones are removed" onClick=${() => run(pin)}>${isPinned ? "Unpin" : "Pin"}</button>
    <button class="quiet" onClick=${() => run(remove)}>Delete</button>
    <${Trouble} error=${error} />
  </div>`;
}
