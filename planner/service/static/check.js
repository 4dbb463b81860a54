// Check: the text with its errors beside it, and the button that solves it.
import {
  html,
  useEffect,
  useLayoutEffect,
  useMemo,
  useRef,
  useState,
} from "./vendor/htm-preact.js";
import { api, save, useCheck, useOnce } from "./api.js";
import { openExample } from "./choose.js";
import { baseName, draftOfFiles, hasDocument, hasKey, isSidecar, recall, remember, submit } from "./drafts.js";
import { FieldHelp } from "./help.js";
import { offerDiagnosis, offerImport } from "./import.js";
import {
  announce,
  counted,
  figure,
  FilePicker,
  sentence,
  spaced,
  Trouble,
  useAction,
  useWindow,
  Waiting,
  words,
} from "./parts.js";

/** Pixels of a line of the text, as in style.css. */
const LINE = 21;
const VERBS = { instance: "Solve", study: "Run the study", result: "Verify and open" };

/** Below the title of a `job` it is folded; `original` is the draft before any edit, and `jobForm` its form. */
export function Check({ path, problems, job, original, jobForm, onEdit }) {
  const [edited, setEdited] = useState(() => recall(path));
  const [isOpen, setOpen] = useState(!job || !!edited);
  const draft = edited ?? original;
  const check = useCheck(isOpen ? draft : null);
  const { checked, isFresh } = check;
  const action = useAction();
  const form = useRef();
  const name = useRef(job?.problem);
  // A slip in the syntax hides the problem for a moment; title and methods stay.
  name.current = checked?.problem ?? name.current;
  const problem = problems.find((each) => each.name === name.current);
  const kind = checked?.kind ?? (job?.kind === "study" ? "study" : "instance");

  function change(values) {
    const changed = { ...draft, ...values };
    remember(path, changed);
    setEdited(changed);
    action.clear();
  }
  function solve(event) {
    event?.preventDefault();
    action.run(async () => {
      const now = (isFresh && checked) || (await api("check", { body: draft }));
      if (now.ok) return submit(draft, now.kind, job, isEdited ? null : jobForm);
      form.current.querySelector(".faults button")?.click();
      throw {
        detail: draft.instance.trim()
          ? `fix ${counted(now.findings.length, "error")} first`
          : "there is no text yet",
      };
    });
  }
  useWindow("files", (event) => {
    const { files, attach } = event.detail;
    if (draft && !job && !draft.instance.trim() && hasDocument(files)) {
      // Side-cars may have come before their instance.
      event.preventDefault();
      const waiting = Object.entries(draft.files).filter(([file]) => isSidecar(file));
      return change(draftOfFiles({ ...Object.fromEntries(waiting), ...files }));
    }
    const missed = checked?.findings.filter((each) => each.code === "file-not-sent") ?? [];
    const isNamed = (file) => !draft.instance.trim() || draft.instance.includes(file);
    const belongs = (file) => (isSidecar(file) && isNamed(file)) || missed.some((each) => each.message.includes(file));
    if (!draft || !(attach || Object.keys(files).every(belongs))) return;
    event.preventDefault();
    const others = Object.entries(draft.files).filter(([file]) => !(baseName(file) in files));
    change({ files: { ...Object.fromEntries(others), ...files } });
    setOpen(true);
  });
  useEffect(() => void (checked?.kind === "result" && checked.ok && solve()), [checked]);
  useEffect(
    () => void (checked && announce(counted(checked.findings.length, "error"))),
    [checked?.findings.length],
  );
  const isEdited =
    !!original && ["instance", "changes"].some((key) => `${draft[key]}` !== `${original[key]}`);
  useEffect(() => void onEdit?.(isEdited), [isEdited]);

  const isForeign = !job && draft.instance.trim() && !hasDocument({ text: draft.instance });
  const importText = () => action.run(() => offerImport({ [draft.file_name]: draft.instance }));
  /** Runs before the editor takes the input, so `draft` is still the one that was pasted into. */
  function diagnosePaste({ inputType, target }) {
    const isBlank = !job && !draft.instance.trim() && !Object.keys(draft.files).length;
    if (!isBlank || inputType !== "insertFromPaste" || !target.matches("textarea")) return;
    const pasted = target.value;
    offerDiagnosis(pasted, () => target.isConnected && target.value === pasted);
  }

  const sheet =
    draft &&
    isOpen &&
    html`<form ref=${form} class="check solves" onSubmit=${solve} onInputCapture=${diagnosePaste}>
    <${Texts} draft=${draft} problem=${kind === "instance" && problem?.name} change=${change} check=${check}>
      <div>
        <div class="buttons">
          <button class="primary large" disabled=${kind === "result" && checked?.ok === false} aria-busy=${!!action.isBusy}>${VERBS[kind]}</button>
          <kbd>Ctrl+Enter</kbd>
        </div>
        ${kind === "instance" && html`<${More} draft=${draft} change=${change} problem=${problem} />`}
        <${Trouble} error=${action.error ?? check.error} />
        ${isForeign && html`<p><button type="button" onClick=${importText}>Read it as a training script or another tool's file</button></p>`}
      </div>
    <//>
  </form>`;
  if (job) {
    return html`<details class="panel source" open=${isOpen} onToggle=${(event) => setOpen(event.target.open)}>
      <summary>Edit the text${job.kind === "solve" && ", method or time"} ${isEdited && html`<span class="badge feasible">edited, not solved yet</span>`}</summary>
      ${sheet}
    </details>`;
  }
  return html`<${Title} problem=${problem} /><section class="panel">${sheet}</section>`;
}

export const Title = ({ problem }) => html`<div class="title">
  <div>
    <h1>${problem?.title ?? "Your text"}</h1>
    <p class="faint">${words(problem?.summary ?? "An instance, a study or a result; YAML, JSON or TOML.")}</p>
  </div>
  ${problem && html`<${Examples} problem=${problem} />`}
</div>`;

function Examples({ problem }) {
  const found = useOnce(`problems/${problem.name}/examples`).data ?? [];
  const label = (example) => example.file_name.replace(/\.yaml$/, "").replaceAll("_", " ");
  const studiesFirst = [...found].sort((one, other) => other.is_study - one.is_study);
  return html`<details class="menu">
    <summary>More examples</summary>
    <div class="panel">
      ${studiesFirst.map(
        (example) => html`<button class="quiet" onClick=${() => openExample(example)}>
        ${label(example)} ${example.is_study && html`<span class="badge">study</span>`}
      </button>`,
      )}
    </div>
  </details>`;
}

/** The text of the draft, or of a file that came with it, and what the check says. */
function Texts({ draft, problem, change, check, children }) {
  const [{ file, line }, show] = useState({});
  const [cursor, setCursor] = useState(0);
  const names = Object.keys(draft.files);
  const text = file ? draft.files[file] : draft.instance;
  const isText = (name) => typeof draft.files[name] === "string";
  const fileOf = (finding) =>
    names.find((name) => isText(name) && baseName(name) === baseName(finding.file ?? ""));
  const lineOf = (finding) =>
    isSidecar(finding.file ?? "") && !fileOf(finding) ? null : finding.line;
  const marked = check.checked?.findings.filter((each) => fileOf(each) === file).map(lineOf) ?? [];
  const write = (value) =>
    change(file ? { files: { ...draft.files, [file]: value } } : { instance: value });
  const saved = baseName(file ?? draft.file_name).replace(/^[^.]*$/, "$&.yaml");
  const tab = (name, label) =>
    html`<button type="button" aria-pressed=${name === file} onClick=${() => open(name)}>${label}</button>`;
  function open(name) {
    if (!name || isSidecar(name) || hasKey(draft.instance, "study")) return show({ file: name });
    // An instance includes no other: what is in sight has to be what is checked and solved.
    const { [name]: instance, ...others } = draft.files;
    show({});
    change({ instance, file_name: name, files: { [draft.file_name]: draft.instance, ...others } });
  }
  function remove(name) {
    const { [name]: removed, ...files } = draft.files;
    show({});
    change({ files });
  }
  return html`<div>
      <div class="files">
        <span class="chip">${tab(undefined, draft.file_name)}</span>
        ${names.map(
          (name) => html`<span class="chip">
          ${isText(name) ? tab(name, baseName(name)) : name}
          <button type="button" aria-label="Remove ${name}" onClick=${() => remove(name)}>×</button>
        </span>`,
        )}
        <span class="buttons">
          <${FilePicker} attach>Add a file<//>
          <button type="button" class="quiet" onClick=${() => save(new Blob([text]), saved)}>Save</button>
        </span>
      </div>
      ${draft.changes.map(
        (one) => html`<span class="chip">
        with ${spaced(one)}
        <button type="button" aria-label="Undo ${one}" onClick=${() => change({ changes: draft.changes.filter((each) => each !== one) })}>×</button>
      </span>`,
      )}
      <${Editor} text=${typeof text === "string" ? text : ""} marked=${marked} line=${line} write=${write} onCursor=${setCursor} />
      ${problem && !file && html`<${FieldHelp} problem=${problem} text=${text} cursor=${cursor} />`}
    </div>
    <div>
      ${children}
      <div class="verdict" aria-busy=${!check.isFresh}>
        ${!check.checked && !check.error && (draft.instance.trim() ? html`<${Waiting}>Checking<//>` : html`<p>Errors appear here as you type.</p>`)}
        ${check.checked && html`<${Verdict} checked=${check.checked} onPick=${(found) => show({ file: fileOf(found), line: { number: lineOf(found) } })} />`}
      </div>
    </div>`;
}

function Editor({ text, marked, line, write, onCursor }) {
  const area = useRef();
  const [top, setTop] = useState(0);
  const lines = useMemo(() => text.split("\n"), [text]);
  useLayoutEffect(() => {
    if (!text || line?.number) area.current.focus();
    if (!line?.number) return;
    const start = lines.slice(0, line.number - 1).reduce((sum, each) => sum + each.length + 1, 0);
    area.current.setSelectionRange(start, start + (lines[line.number - 1]?.length ?? 0));
    area.current.scrollTo(0, line.number * LINE - area.current.clientHeight / 2);
  }, [line]);
  const moved = (event) => onCursor(event.target.selectionStart);
  // Only the lines in sight have numbers, so that long files stay quick.
  const first = Math.max(0, Math.floor(top / LINE));
  const numbers = lines.slice(first, first + 100).map((_, at) => first + at + 1);
  return html`<div class="editor">
    <div class="numbers" aria-hidden="true" style=${{ top: `${first * LINE - top}px` }}>
      ${numbers.map((number) => html`<div class=${marked.includes(number) ? "faulty" : ""}><span>${number}</span></div>`)}
    </div>
    <textarea ref=${area} aria-label="Text of the file" placeholder="Paste or type here" wrap="off" spellcheck=${false}
      autocapitalize="off" autocomplete="off" value=${text}
      onClick=${moved} onKeyUp=${moved} onSelect=${moved}
      onInput=${(event) => write(event.target.value)} onScroll=${(event) => setTop(event.target.scrollTop)}></textarea>
  </div>`;
}

function Verdict({ checked, onPick }) {
  if (checked.kind === "result" && checked.ok)
    return html`<h2>A result</h2><p>It opens once it has been verified.</p>`;
  if (checked.ok) {
    return html`<h2 class="better">✓ No errors</h2>
      <p>${words(checked.summary)}</p>
      <dl>${Object.entries(checked.quantities).map(([path, text]) => html`<div><dt>${path}</dt><dd>${text}</dd></div>`)}</dl>
      ${checked.notes.map((note) => html`<p class="faint">${words(note)}</p>`)}`;
  }
  return html`<h2 class="worse">${counted(checked.findings.length, "error")}</h2>
    <ul class="faults">
      ${checked.findings.map(
        (found) => html`<li>
        <button type="button" onClick=${() => onPick(found)}>
          <small>${[found.line && `Line ${found.line}`, found.path].filter(Boolean).join(" · ")}</small>
          <strong>${words(sentence(found.message))}</strong> ${words(found.fix)}
        </button>
      </li>`,
      )}
    </ul>`;
}

function More({ draft, change, problem }) {
  const methods = problem?.methods ?? [];
  const limit = (key, label, placeholder) => html`<label>${label}
    <input value=${draft[key] ?? ""} placeholder=${placeholder} onInput=${(event) => change({ [key]: event.target.value || null })} />
  </label>`;
  return html`<details>
    <summary>More: method, time, gap</summary>
    <label>Method
      <select value=${draft.method ?? "auto"} onChange=${(event) => change({ method: event.target.value, options: {} })}>
        <option value="auto">auto</option>
        ${methods.map((each) => html`<option value=${each.name}>${each.name} (${each.proves})</option>`)}
      </select>
    </label>
    <p class="faint">${words(methods.find((each) => each.name === draft.method)?.summary ?? "Picks a method by size and structure.")}</p>
    <div class="halves">${limit("time_limit", "Time limit", "60 s")}${limit("gap", "Stop at a gap of", "0.0001 %")}</div>
    <p role="status">${draft.gap > 0 && `Without a % sign, ${draft.gap} is a gap of ${figure(100 * draft.gap)} %.`}</p>
  </details>`;
}
