// Change: find a field, give it another value or many, and solve again.
import { html, useContext, useLayoutEffect, useMemo, useRef, useState } from "./vendor/htm-preact.js";
import { api, limits, useCheck } from "./api.js";
import { draftOf, forget, newDraft, start, submit, useRemembered } from "./drafts.js";
import { editedForm, Form, pose } from "./form.js";
import { fieldAt, FormFields } from "./labels.js";
import { capital, counted, duration, spaced, split, Trouble, useAction, words } from "./parts.js";
import { Variant } from "./summary.js";
import { AMOUNT, rangeOf, valuesOf } from "./values.js";

const LISTED = 100;
const LISTED_CHANGES = 10; // As in `listed_changes` on the server.
const titleOf = (field) => (field.isScenario ? field.path.replaceAll("_", " ") : field.path);
const shown = (field) => (field.value === "null" ? "" : field.value);

export function Change({ job, problem, request, draft, view, summary, isEdited }) {
  const [query, setQuery] = useState("");
  const [edited, setEdited] = useRemembered(`${job.id}/field`);
  const [field, setField] = useState(() =>
    edited?.field ?? (!request.form && view.fields.find((each) => each.path === split(draft.changes.at(-1) ?? "")[0])),
  );
  const search = useRef();
  const given = summary.data?.arguments;
  const asked = query.toLowerCase().split(/\s+/);
  const has = (text) => asked.every((word) => text.toLowerCase().includes(word));
  const scenarios = (problem?.scenarios ?? []).map(({ name, summary }) => ({
    path: name,
    value: "",
    meaning: summary,
    choices: [],
    isScenario: true,
  }));
  const found = [...scenarios, ...view.fields]
    .filter((each) => has(`${each.path} ${each.entry ?? ""} ${each.value} ${each.meaning}`))
    .sort(
      (one, other) =>
        has(other.path) - has(one.path) || (query ? !!one.isScenario - !!other.isScenario : 0),
    );
  // A large instance has more fields than are listed.
  if (!found.length && /^\S+[.[]\S+$/.test(query))
    found.push({ path: query, value: "", meaning: "", choices: [] });
  function pick(each) {
    setEdited(null);
    setField({ ...each, isPicked: true });
  }
  function close() {
    setEdited(null);
    setField(null);
    setQuery("");
    search.current.focus();
  }
  function press(event) {
    const stops = [search.current, ...event.currentTarget.querySelectorAll(".fields button")];
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (event.key === "Escape") close();
    else if (step && !field && stops.includes(event.target)) stops[stops.indexOf(event.target) + step]?.focus();
    else if (event.key === "Enter" && event.target === search.current && found.length)
      pick(found[0]);
    else return;
    event.preventDefault();
  }
  function type(event) {
    setEdited(null);
    setField(null);
    setQuery(event.target.value);
  }
  return html`<section class="panel change" onKeyDown=${press}>
    <div class="heading"><h2>What if …</h2><kbd>/</kbd></div>
    ${isEdited && html`<p class="faint">Changes here start from the text as it was solved, without your edits above.</p>`}
    ${request.form ? html`<${Form} problem=${job.problem} job=${job} request=${request} />` : given && html`<${Variant} job=${job} given=${given} />`}
    <input ref=${search} type="search" aria-label="Find a field" placeholder="Find any field to change" value=${query} onInput=${type} />
    ${field && html`<${Value} key=${field.path} field=${field} job=${job} request=${request} draft=${draft} view=${view} close=${close} edited=${edited} setEdited=${setEdited} />`}
    ${
      !field && (query || !(given || request.form)) &&
      html`<ul class="fields">
      ${found.slice(0, LISTED).map(
        (each, at) => html`<li><button tabindex=${at ? -1 : 0} onClick=${() => pick(each)}>
        <span>${titleOf(each)} <small>${each.entry}</small></span>
        ${each.isScenario ? html`<span class="badge">scenario</span>` : html`<span class=${each.is_default ? "faint" : "given"}>${shown(each) || "not set"}</span>`}
      </button></li>`,
      )}
      ${found.length > LISTED && html`<li class="faint">Type to find the other ${found.length - LISTED}.</li>`}
      ${!found.length && html`<li class="faint">No field matches.</li>`}
    </ul>`
    }
  </section>`;
}

/** The changes that a solve was made with; each can be taken back. */
export function Changes({ job, request, draft }) {
  const { run, error } = useAction();
  // The chips of a form's own fields come first, and are changed in the form.
  const further = request?.form_changes ?? [];
  const first = request?.form ? job.changes.length - Math.min(further.length, LISTED_CHANGES) : 0;
  async function undo(at) {
    if (!request.form) return submit({ ...draft, changes: draft.changes.toSpliced(at, 1) }, "instance", job);
    const earlier = { ...request, form_changes: further.toSpliced(at - first, 1) };
    const posed = await pose(job.problem, { values: request.form, files: request.files }, { earlier });
    return start(posed.request, job);
  }
  return html`<p>
      ${job.changes.map(
        (change, at) => html`<span class="chip" title=${change}>
        ${spaced(change).replace(/\{.{60,}/, "{…}")}
        ${
          draft && at >= first &&
          job.has_result &&
          html`<button title="Solve without it" aria-label="Solve without ${change}"
          onClick=${() => run(() => undo(at))}>×</button>`
        }
      </span>`,
      )}
    </p>
    <${Trouble} error=${error} />`;
}

function Value({ field, job, request, draft, view, close, edited, setEdited }) {
  const { isMany = !!field.isScenario, one = shown(field), many = suggested(field) } = edited ?? {};
  const change = (values) => setEdited({ ...edited, ...values, field });
  const input = useRef();
  const action = useAction();
  const formFields = useContext(FormFields);
  const changed = useMemo(() => {
    const others = draft.changes.filter((change) => split(change)[0] !== field.path);
    if (isMany) return studyOf({ ...draft, changes: others }, job, field, many);
    return { ...draft, changes: [...others, `${field.path}=${one.trim() || "null"}`] };
  }, [isMany, one, many]);
  const isGiven = isMany ? field.isScenario || many.trim() : one !== shown(field);
  const { checked, isFresh, error } = useCheck(isGiven ? changed : null);
  useLayoutEffect(() => {
    if (!field.isPicked && !isMany) return;
    input.current.querySelector("input, .primary").focus();
    input.current.querySelector("input")?.select();
  }, [isMany]);
  function send(event) {
    event.preventDefault();
    action.run(async () => {
      await (request.form ? solveWithForm() : solveDraft(changed, isFresh && checked));
      setEdited(null);
    });
  }
  async function solveDraft(draft, known) {
    const now = known || (await api("check", { body: draft }));
    if (!now.ok) throw now;
    await submit(draft, now.kind, job);
  }
  /** Start from the form as it is shown. A value that it has a field for goes into that field. */
  async function solveWithForm() {
    let form = editedForm(job, request);
    const changes = [];
    if (!isMany) {
      const value = one.trim() || "null";
      const { label, text } = fieldAt(formFields, field.path, value);
      if (text) form = { ...form, values: { ...form.values, [label]: [text] } };
      else changes.push(`${field.path}=${value}`);
    }
    const posed = (await pose(job.problem, form, { earlier: request, changes })).request;
    if (!isMany) await start(posed, job);
    else if (posed.study) throw { detail: "the form has several values too", fix: "Give each of its fields one value." };
    else await solveDraft(studyOf(draftOf(posed), job, field, many));
    forget(`${job.id}/form`);
  }
  const cases = isFresh && checked?.counts.cases;
  const each = job.stopped_by === "interrupt" ? (job.time_limit ?? 60) : (view.seconds ?? 0);
  const mode = (value, label) =>
    html`<button type="button" aria-pressed=${isMany === value} onClick=${() => change({ isMany: value })}>${label}</button>`;
  return html`<form ref=${input} class="solves" onSubmit=${send} onInput=${action.clear}>
    <h3>${field.isScenario ? capital(titleOf(field)) : html`<code>${field.path}</code>`} <small>${field.entry}</small></h3>
    <p class="faint">${words(field.meaning)} ${shown(field) && html`Now <strong>${field.value}</strong>.`}</p>
    ${
      !field.isScenario &&
      html`<div class="modes">${mode(false, "One value")}${mode(true, "Try many values")}</div>
      <label>${isMany ? "Values" : "New value"}
        <input value=${isMany ? many : one} autocomplete="off" autocapitalize="off" spellcheck=${false}
          onInput=${(event) => change({ [isMany ? "many" : "one"]: event.target.value })} />
      </label>
      ${!isMany && field.choices.map((choice) => html`<button type="button" class="chip" onClick=${() => change({ one: choice })}>${choice}</button>`)}
      ${isMany && html`<p class="faint">With commas, or as a range:<br /><code>1 to 9 step 2</code><br /><code>1 to 64 GB factor 2</code></p>`}
      ${isMany && /\d(,|\s+)\d/.test(many) && html`<p>Read as: ${valuesOf(many).join(" | ")}</p>`}`
    }
    <div class="buttons">
      <button class="primary" aria-busy=${!!action.isBusy}>${isMany ? "Solve all" : "Solve and compare"}</button>
      <button type="button" class="quiet" onClick=${close}>All fields</button>
    </div>
    <p role="status">${cases && html`<strong>${counted(cases, "case")}</strong>, about ${duration(Math.ceil(2 + (cases * each) / limits.workers))} at the speed of this solve.`}</p>
    <${Trouble} error=${action.error ?? error ?? (isFresh && checked?.ok === false && checked)} />
  </form>`;
}

/** Return values around today's: a share stays below one, and a whole number whole. */
function suggested({ value, choices }) {
  const [, digits, unit] = AMOUNT.exec(value) ?? [];
  if (digits === undefined) return choices.join(", ") || shown({ value });
  const number = Number(digits);
  if (!number) return `0, 1, 2${unit}`;
  const isShare = unit.includes("%") || (!unit && number < 1);
  const values = (isShare ? [0.7, 0.8, 0.9, 1] : [0.5, 1, 1.5, 2, 4])
    .map((factor) => Number((number * factor).toPrecision(12)))
    .map((each) => (!unit && Number.isInteger(number) ? Math.ceil(each) : each));
  return [...new Set(values)].join(/\d/.test(unit) ? `${unit}, ` : ", ") + unit;
}

/** Return the draft of a study file, as one would write it: it can be edited and saved. */
function studyOf(draft, job, field, values) {
  const quoted = (text) => (/^[a-z][\w. ?]*$/i.test(text) ? text : JSON.stringify(text));
  const range = JSON.stringify(rangeOf(values));
  const isYaml = /["'[{]/.test(values);
  const list = isYaml ? values : valuesOf(values).map((each) => (each.includes(",") ? quoted(each) : each)).join(", ");
  const isToml = /^problem\s*=/m.test(draft.instance);
  const file = /\.(ya?ml|json|toml)$/.test(draft.file_name)
    ? draft.file_name
    : `instance.${isToml ? "toml" : "yaml"}`;
  const budget = [
    // A case that an earlier release opened has its limit only in its request.
    draft.time_limit && `time: ${job.time_limit ?? draft.time_limit} s`,
    draft.gap != null && `gap: ${draft.gap}`,
  ];
  // `single_link_failures` gives the axis `link failure`.
  const axis = field.isScenario ? titleOf(field).replace(/^single |(?<=ss)es$|s$/g, "") : quoted(field.path);
  const lines = [
    "study: 1",
    `name: ${quoted(`${job.name} by ${titleOf(field)}`)}`,
    `instance: ${quoted(file)}`,
    "axes:",
    ...draft.changes.map(split).map(([path, value]) => `  ${quoted(path)}:\n    - ${value}`),
    `  ${axis}: ${field.isScenario ? `{scenario: ${field.path}}` : (range ?? `[${list}]`)}`,
    field.isScenario && `baseline: {${axis}: none}`,
    draft.method !== "auto" && `methods: [${draft.method}]`,
    draft.seed && `seeds: [${draft.seed}]`,
    Object.keys(draft.options).length && `options: ${JSON.stringify(draft.options)}`,
    `limits: {${budget.filter(Boolean).join(", ")}}`,
  ];
  return newDraft(`${lines.filter(Boolean).join("\n")}\n`, "study", {
    ...draft.files,
    [file]: draft.instance,
  });
}
