// The page: choose, check, solve, look, change. Its address says what it shows:
// #/, #/ask/PROBLEM, #/import/FILES, #/edit/DRAFT, #/solves/ID, #/solves/ID?against=ID, #/studies/ID.
import { html, render, useLayoutEffect, useMemo, useRef, useState } from "./vendor/htm-preact.js";
import { api, hasEnded, limits, useJob, useOnce } from "./api.js";
import { Change, Changes } from "./change.js";
import { Check, Title } from "./check.js";
import { Choose, JobButtons } from "./choose.js";
import { draftOf, formOf, go, newDraft, readFiles, recall, refuseSeveralResults } from "./drafts.js";
import { Form } from "./form.js";
import { Import, openFiles } from "./import.js";
import { FormFields, visibleFields } from "./labels.js";
import { Look } from "./look.js";
import { announce, Trouble, useAction, useWindow, Waiting } from "./parts.js";
import { Solve } from "./solve.js";
import { Study } from "./study.js";

const ADDRESS = /^#\/((ask|import|edit|solves|studies)\/\w+)(?:\?against=(\w+))?$/;
const BLANK = newDraft();
const isTyping = (event) => event.target.matches?.("input, textarea, select");

function App() {
  const [hash, setHash] = useState(location.hash);
  const [isThere, setThere] = useState(true);
  // Listing the methods of all problems takes seconds at first, so the page starts with the titles.
  const titles = useOnce("problems/titles");
  const problems = useOnce("problems");
  const main = useRef();
  const [, path, kind, against] = ADDRESS.exec(hash) ?? [];
  useWindow("server", (event) => setThere(event.detail));
  useWindow("hashchange", () => {
    setHash(location.hash);
    main.current.focus();
    scrollTo(0, 0);
  });
  useWindow("keydown", press);
  const shared = { key: path, path, problems: problems.data ?? titles.data ?? [] };
  return html`<header>
      <a class="brand" href="#/"><img src="static/icon.svg" alt="" />topoplan</a>
      ${path ? html`<a href="#/">Start page</a>` : html`<a href="docs">HTTP API</a>`}
    </header>
    ${!isThere && html`<p class="gone" role="alert">The server does not answer. Trying again; your text is kept.</p>`}
    <main ref=${main} tabindex="-1">
      <${Drop} />
      <${Trouble} error=${problems.error} />
      ${!path && html`<${Choose} ...${shared} />`}
      ${kind === "ask" && html`<${Ask} ...${shared} />`}
      ${kind === "edit" && html`<${Check} ...${shared} original=${BLANK} />`}
      ${kind === "import" && html`<${Import} ...${shared} />`}
      ${(kind === "solves" || kind === "studies") && html`<${JobSheet} ...${shared} against=${against} />`}
    </main>`;
}

function Ask({ path, problems }) {
  const forms = useOnce("forms");
  const name = path.split("/")[1];
  if (!forms.data) return html`<${Trouble} error=${forms.error} />`;
  if (!Object.hasOwn(forms.data, name))
    return html`<${Trouble} error=${{ detail: `there is no form \`${name}\``, fix: "Choose a problem on the start page." }} />`;
  const problem = problems.find((each) => each.name === name);
  return problem && html`<${Title} problem=${problem} /><section class="panel"><${Form} problem=${name} /></section>`;
}

function press(event) {
  const search = document.querySelector("[type=search]");
  if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) {
    event.preventDefault();
    (event.target.closest("form") ?? document.querySelector("form.solves"))?.requestSubmit();
  } else if (event.key === "/" && search && !isTyping(event)) {
    event.preventDefault();
    search.focus();
  } else if (event.key === "Escape") {
    const open = event.target.closest("details[open]");
    open?.removeAttribute("open");
    open?.querySelector("summary").focus();
  }
}

/** Takes files from anywhere. The text that is open has the first claim on them. */
function Drop() {
  const [isOver, setOver] = useState(false);
  const { run, error, isBusy, clear } = useAction();
  const hasFiles = (event) => event.dataTransfer.types.includes("Files");
  const take = ({ list, attach, open }) =>
    run(async () => {
      if (!list.length) return;
      const files = await readFiles(list);
      if (open) return open(files);
      refuseSeveralResults(files);
      const offer = new CustomEvent("files", { detail: { files, attach }, cancelable: true });
      if (dispatchEvent(offer)) await openFiles(files);
    });
  useWindow("picked", (event) => take(event.detail));
  useWindow("paste", (event) => {
    const text = event.clipboardData.getData("text");
    if (text.trim() && !isTyping(event)) run(() => openFiles({ pasted: text }));
  });
  useWindow("click", clear);
  useWindow("dragleave", (event) => event.relatedTarget || setOver(false));
  useWindow("dragover", (event) => {
    if (hasFiles(event)) event.preventDefault();
    setOver(hasFiles(event));
  });
  useWindow("drop", (event) => {
    if (!hasFiles(event)) return;
    event.preventDefault();
    setOver(false);
    scrollTo(0, 0);
    take({ list: [...event.dataTransfer.files] });
  });
  return html`<${Trouble} error=${error} />
    ${isBusy && html`<${Waiting}>Reading the file<//>`}
    ${isOver && html`<div class="drop">Drop a training script, a config.json, an instance or a file to import</div>`}`;
}

function JobSheet({ path, against, problems }) {
  const { job, points, error } = useJob(path);
  const request = useOnce(job && `${path}/request`).data;
  const draft = useMemo(() => request && draftOf(request), [request]);
  const hasSummary = job?.problem === "heterogeneous_training"; // It has the advice.
  const view = useOnce(job?.has_result && `${path}/view?advice=${!hasSummary}`);
  const summary = useOnce(job?.has_result && hasSummary && `${path}/summary`);
  const forms = useOnce(request?.form && "forms").data;
  const [isEdited, setEdited] = useState(false);
  useLayoutEffect(() => {
    if (!job) return;
    document.title = `${job.name} · topoplan`;
    announce(`${job.name}: ${job.headline ?? job.state}`);
  }, [job?.state]);
  if (!job) return html`<${Trouble} error=${error} />`;
  const problem = problems.find((each) => each.name === job.problem);
  const shared = { job, path, problem, request, draft, points, summary };
  const fields = forms && request?.form ? visibleFields(forms[job.problem] ?? {}, request.form) : {};
  const notice = recall(`${job.id}/notice`);
  return html`<${FormFields.Provider} value=${fields}>
    <div class="title">
      <div>
        <p class="faint">${problem?.title ?? job.problem}</p>
        <h1>${job.name}</h1>
      </div>
      ${hasEnded(job) && html`<${JobButtons} job=${job} onDelete=${() => go("")} />`}
    </div>
    <${Changes} ...${shared} />
    ${notice && html`<p class="warning" role="status">${notice}</p>`}
    <${FormFields.Provider} value=${{}}>
      <${Check} path=${path} problems=${problems} job=${job} original=${draft} jobForm=${request && formOf(request)} onEdit=${setEdited} />
    <//>
    ${job.kind === "study" && html`<${Study} ...${shared} />`}
    ${job.kind === "solve" && !job.has_result && html`<${Solve} ...${shared} />`}
    ${request?.form && hasEnded(job) && !job.has_result && html`<section class="panel"><h2>What if …</h2><${Form} ...${shared} problem=${job.problem} /></section>`}
    ${
      job.has_result &&
      html`<div class="sheet">
      <${Look} ...${shared} view=${view} against=${against} />
      ${view.data && draft && html`<${Change} ...${shared} view=${view.data} isEdited=${isEdited} />`}
    </div>`
    }
  <//>`;
}

render(html`<${App} />`, document.getElementById("app"));
Object.assign(limits, await api("health"));
