// Look: a sentence first, then pictures, what binds, figures and downloads; beside an earlier plan
// where the address names one.
import { html, useState } from "./vendor/htm-preact.js";
import { download, limits, useOnce } from "./api.js";
import { saveFile, submit } from "./drafts.js";
import {
  capital,
  duration,
  figure,
  Picture,
  spaced,
  Status,
  Table,
  Trouble,
  useAction,
  Waiting,
  Warnings,
  words,
} from "./parts.js";
import { Curves, Tiles } from "./solve.js";

const STOPS = {
  interrupt: "stopped",
  time: "time limit reached",
  gap: "gap reached",
  memory: "out of memory",
  crash: "solver crashed",
};
const REASONS = { infeasible: "Why there is no plan", violates_limits: "What the plan breaks" };

// Other notes say what the answer assumes, so they are shown beside it.
const isOfMethod = (note) => note.startsWith("auto picked");

export function Look({ job, path, problem, draft, points, view: { data: view, error }, against }) {
  const other = against && `solves/${against}`;
  const [earlier, before] = [useOnce(other), useOnce(other && `${other}/view`)];
  return html`<section class="panel answer">
      ${view ? html`<${Answer} job=${job} view=${view} />` : html`<h2 class=${error ? "" : "waiting"}>${capital(job.headline)}</h2>`}
      <${Trouble} error=${error ?? before.error} />
      ${view && before.data && earlier.data && html`<${Comparison} jobs=${[earlier.data, job]} view=${view} before=${before.data} />`}
      ${view && job.status in REASONS && html`<${Reasons} job=${job} view=${view} />`}
      ${view?.notes.filter((note) => !isOfMethod(note)).map((note) => html`<p class="faint note">${words(note)}</p>`)}
      <div class="buttons">
        <button class="narrow" onClick=${() => document.querySelector("[type=search]")?.focus()}>Change a value</button>
        <a class="button" href="v1/${path}/report" target="_blank">Open the report</a>
        <a class="button" href="v1/${path}/result" download>Download the result</a>
        ${draft && ["time", "interrupt"].includes(job.stopped_by) && job.status !== "optimal" && html`<${GoOn} job=${job} draft=${draft} />`}
      </div>
      ${
        draft &&
        view?.sidecars.length > 0 &&
        html`<p class="faint">For <code>planner verify</code>, keep beside the result:
        ${view.sidecars.map((name) => html`<button class="quiet" aria-label="Download ${name}" onClick=${() => saveFile(draft, name)}>${name}</button>`)}
      </p>`
      }
    </section>
    ${
      view &&
      html`<section class="panel look">
      ${view.figures.length > 0 && html`<${Pictures} path=${path} other=${before.data && other} />`}
      ${view.plan && html`<h3>The plan</h3><div class="plan"><${Table} table=${view.plan} label="The plan" /></div>`}
      ${!(job.status in REASONS) && html`<${Reasons} job=${job} view=${view} />`}
      ${view.figures.length > 0 && html`<h3>Figures</h3><${Figures} figures=${view.figures.filter((each) => each.is_main)} />`}
      ${
        view.figures.some((each) => !each.is_main) &&
        html`<details>
        <summary>More figures</summary>
        <${Figures} figures=${view.figures.filter((each) => !each.is_main)} />
      </details>`
      }
      <details>
        <summary>How it was found: ${view.method}${view.seconds > 0 && `, ${duration(view.seconds)}`}</summary>
        ${view.notes.filter(isOfMethod).map((note) => html`<p>${words(note)}</p>`)}
        ${points.filter((point) => point.objective != null).length > 1 && html`<${Curves} points=${points} />`}
      </details>
      <${Downloads} path=${path} formats=${problem?.exports ?? []} view=${view} />
    </section>`
    }`;
}

function Answer({ job, view }) {
  const [first] = view.figures;
  const trust = view.on_trust ? "a solver's word" : "re-checked";
  return html`<div class="buttons">
      <${Status} job=${job} warnings=${view.explanation.warnings} />
      ${view.on_trust && html`<span class="badge feasible">proof not re-checked</span>`}
      ${view.verified && !view.on_trust && html`<span class="badge optimal">✓ re-checked without a solver</span>`}
      ${job.stopped_by && html`<span class="badge">${STOPS[job.stopped_by]}</span>`}
    </div>
    <h2>${words(view.explanation.headline)}</h2>
    <${Warnings} list=${view.explanation.warnings} />
    <p>${words(view.explanation.proof)}</p>
    ${
      first &&
      view.bound &&
      job.status !== "optimal" &&
      html`<${Tiles} tiles=${[
        ["This plan", first.text, first.label],
        ["Bound", view.bound, trust],
        ["Gap", view.gap ?? "Unknown", "between the two"],
      ]} />`
    }`;
}

function GoOn({ job, draft }) {
  const { run, error } = useAction();
  const time_limit = Math.min(
    (job.time_limit ?? 60) * (job.stopped_by === "time" ? 5 : 1),
    limits.max_time,
  );
  const again = { ...draft, time_limit, previous: job.status === "feasible" ? job.id : null };
  return html`<button onClick=${() => run(() => submit(again, "instance", job))}>Search on for ${duration(time_limit)}</button>
    <${Trouble} error=${error} />`;
}

/** Only objectives are better or worse; other figures are more or less. */
function Difference({ old, now }) {
  if (old?.value == null || now?.value == null) return null;
  const step = now.value - old.value;
  if (Math.abs(step) <= 1e-9 * Math.abs(old.value)) return "same";
  const verdict = now.sense ? (step < 0 === (now.sense === "min") ? "better" : "worse") : "";
  const size = old.value
    ? `${figure(Math.abs((100 * step) / old.value), 3)} %`
    : now.text.replace(/^-/, "");
  return html`<span class=${verdict}>${step > 0 ? "+" : "−"}${size.replace(" ", "\u00a0")} ${verdict}</span>`;
}

function Comparison({ jobs, view, before }) {
  const byName = (figures) => new Map(figures.map((each) => [each.name, each]));
  const [old, now] = [byName(before.figures), byName(view.figures)];
  const differs = ({ name, is_main }) =>
    is_main && old.has(name) && now.has(name) && old.get(name).text !== now.get(name).text;
  const figures = [...new Map([...old, ...now]).values()].filter(
    (each) => each === view.figures[0] || each === before.figures[0] || differs(each),
  );
  const values = new Map(before.fields.map((field) => [field.path, field.value]));
  const fields = view.fields
    .filter((field) => values.has(field.path) && values.get(field.path) !== field.value)
    .filter((field, _, all) => !all.some((inner) => inner.path.startsWith(`${field.path}[`)));
  const holds = jobs.every((job) => job.status !== "violates_limits");
  const row = (label, ...cells) =>
    html`<tr><th scope="row">${label}</th>${[0, 1, 2].map((at) => html`<td>${cells[at]}</td>`)}</tr>`;
  return html`<div class="scrolls comparison" tabindex="0" role="group" aria-label="Before and now">
    <table>
      <thead><tr>
        <td><a href="#/solves/${jobs[1].id}">Hide</a></td>
        <th><a href="#/solves/${jobs[0].id}" title=${jobs[0].changes.map(spaced).join(", ")}>Before</a></th>
        <th>Now</th><th>Change</th>
      </tr></thead>
      <tbody>
        ${fields.slice(0, 6).map((field) => row(html`<code>${field.path}</code>`, values.get(field.path), field.value))}
        ${fields.length > 6 && row(`${fields.length - 6} more fields differ`)}
        ${before.method !== view.method && row("method", before.method, view.method)}
        ${jobs.some((job) => job.status !== "optimal") && row("status", ...jobs.map((job) => html`<${Status} job=${job} />`))}
        ${figures.map(({ name, label }) =>
          row(
            label,
            old.get(name)?.text ?? "–",
            now.get(name)?.text ?? "–",
            holds && html`<${Difference} old=${old.get(name)} now=${now.get(name)} />`,
          ),
        )}
      </tbody>
    </table>
  </div>`;
}

function Pictures({ path, other }) {
  const { data, error } = useOnce(`${path}/pictures`);
  const before = useOnce(other && `${other}/pictures`).data ?? [];
  if (error)
    return html`<p class="faint">The pictures cannot be drawn: ${error.detail}. ${error.fix}</p>`;
  if (!data) return html`<div class="blank"><${Waiting}>Drawing<//></div>`;
  return data.map((drawing) => {
    const old = before.find((each) => each.name === drawing.name);
    if (!old || old.svg === drawing.svg)
      return html`<${Picture} drawing=${drawing} tag=${old && "unchanged"} />`;
    return html`<div class="pair"><${Picture} drawing=${old} tag="before" /><${Picture} drawing=${drawing} tag="now" /></div>`;
  });
}

function Reasons({ job, view }) {
  const { reasons } = view.explanation;
  const list = (some) => html`<ul class="reasons">
    ${some.map((each) => html`<li><small><code>${each.constraint}</code>${each.where && " · "}${words(each.where)}</small>${words(each.message)}</li>`)}
  </ul>`;
  if (!reasons.length) return null;
  return html`<h3>${REASONS[job.status] ?? "What binds"}</h3>
    ${list(reasons.slice(0, 5))}
    ${reasons.length > 5 && html`<details><summary>${reasons.length - 5} more</summary>${list(reasons.slice(5))}</details>`}`;
}

const Figures = ({ figures }) => html`<dl>
  ${figures.map((each) => html`<div><dt>${each.label}<small>${words(each.meaning)}</small></dt><dd>${each.text}</dd></div>`)}
</dl>`;

function Downloads({ path, formats, view: { plan } }) {
  const [chosen, choose] = useState(plan ? "table" : "certificate-json");
  const { run, error, isBusy, clear } = useAction();
  const [notes, setNotes] = useState({});
  const format = formats.find((each) => each.name === chosen);
  function send(event) {
    event.preventDefault();
    const given = [...new FormData(event.target)].filter(([, value]) => value.trim());
    const query = new URLSearchParams(given.map((option) => ["option", option.join("=")]));
    run(async () => setNotes({ [chosen]: await download(`${path}/exports/${chosen}?${query}`) }));
  }
  return html`<h3>Take it with you</h3>
    <p>
      The <a href="v1/${path}/report" download>report</a> is one file to mail or print. Anyone can re-check the${" "}
      <a href="v1/${path}/result" download>result</a> with <code>planner verify</code>.
    </p>
    ${
      format &&
      html`<form onSubmit=${send} onInput=${clear}>
      <div class="export">
        <label>For another tool
          <select value=${chosen} onInput=${(event) => choose(event.target.value)}>
            ${formats.map((each) => html`<option value=${each.name}>${each.name}</option>`)}
          </select>
        </label>
        <button aria-busy=${!!isBusy}>Export</button>
      </div>
      <p class="faint">${words(format.summary)}</p>
      ${
        Object.keys(format.options).length > 0 &&
        html`<details key=${format.name} open=${!!error}>
        <summary>Options</summary>
        ${Object.entries(format.options).map(([name, meaning]) => html`<label>${name} <small>${words(meaning)}</small><input name=${name} /></label>`)}
      </details>`
      }
      <${Trouble} error=${error} />
      ${notes[chosen]?.map((note) => html`<p class="warning" role="status">${words(note)}</p>`)}
    </form>`
    }`;
}
