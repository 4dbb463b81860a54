// Before and Now: two solves side by side, judged by the first figure of their answers.
import { html } from "./vendor/htm-preact.js";
import { useOnce } from "./api.js";
import { visible } from "./labels.js";
import { figure, spaced, split, Status } from "./parts.js";

const row = (label, ...cells) =>
  html`<tr><th scope="row">${label}</th>${[0, 1, 2].map((at) => html`<td>${cells[at]}</td>`)}</tr>`;

export function Comparison({ jobs, view, before }) {
  const edits = useEdits(jobs, [before, view]);
  const conditions = view.conditions.filter(({ name, value }) =>
    before.conditions.some((old) => old.name === name && old.value !== value),
  );
  const missed = [before.missed_requirement, view.missed_requirement];
  const figures = paired(before.compared, view.compared);
  const isFigure = (metric) => view.compared.some(({ name }) => name === metric.name);
  const metrics = paired(before.figures, view.figures).filter(
    ({ old, now }) => old && now?.is_main && old.text !== now.text && !isFigure(now),
  );
  return html`<div class="scrolls comparison" tabindex="0" role="group" aria-label="Before and now">
      <table>
        <thead><tr>
          <td><a href="#/solves/${jobs[1].id}">Hide</a></td>
          <th><a href="#/solves/${jobs[0].id}" title=${jobs[0].changes.map(spaced).join(", ")}>Before</a></th>
          <th>Now</th><th>Change</th>
        </tr></thead>
        <tbody class="edits">
          ${edits.slice(0, 8).map((cells) => row(...cells))}
          ${edits.length > 8 && row(`${edits.length - 8} more fields differ`)}
        </tbody>
        <tbody class="key">
          ${figures.map((pair) => html`<${Pair} ...${pair} isComparable=${conditions.length === 0} />`)}
          ${before.method !== view.method && row("method", before.method, view.method)}
          ${jobs.some((job, at) => job.status !== "optimal" || missed[at]) && row("status", ...jobs.map((job, at) => html`<${Status} job=${job} missed=${missed[at]} />`))}
        </tbody>
      </table>
    </div>
    ${conditions.map(({ reason }) => html`<p class="faint condition">${reason}</p>`)}
    ${
      metrics.length > 0 &&
      html`<details class="changed">
      <summary>Other metrics that changed</summary>
      <div class="scrolls comparison" tabindex="0" role="group" aria-label="Other metrics">
        <table>
          <thead><tr><td></td><th>Before</th><th>Now</th><th>Change</th></tr></thead>
          <tbody>${metrics.map((pair) => html`<${Pair} ...${pair} />`)}</tbody>
        </table>
      </div>
    </details>`
    }`;
}

/** Return `{old, now}` for each name in either list; one of the two may be missing. */
function paired(olds, nows) {
  const names = new Set([...nows, ...olds].map(({ name }) => name));
  const named = (list, name) => list.find((each) => each.name === name);
  return [...names].map((name) => ({ old: named(olds, name), now: named(nows, name) }));
}

const Pair = ({ old, now, isComparable }) =>
  row((now ?? old).label, old?.text ?? "–", now?.text ?? "–", difference(old, now, isComparable));

/** Only a figure that ranks both results is better or worse; other values are more or less. */
function difference(old, now, isComparable) {
  if (old?.value == null || now?.value == null || old.unit !== now.unit) return null;
  if (old.text === now.text || old.value === now.value) return "same";

  const step = now.value - old.value;
  let verdict = "";
  if (isComparable && old.sense && now.sense) verdict = step < 0 === (now.sense === "min") ? "better" : "worse";
  const size = old.value ? `${figure(Math.abs((100 * step) / old.value), 3)} %` : now.text.replace(/^-/, "");
  return html`<span class=${verdict}>${step > 0 ? "+" : "−"}${size.replace(" ", "\u00a0")} ${verdict}</span>`;
}

/** Return label, old value and new value of what the user wrote differently in two solves. */
function useEdits(jobs, views) {
  const fields = useOnce("forms").data?.[jobs[1].problem] ?? {};
  const requests = jobs.map((job) => useOnce(`solves/${job.id}/request`).data);
  if (!requests.every(Boolean)) return [];
  const labelOf = (path) => Object.keys(fields).find((label) => fields[label].path === path) ?? path;
  // Writing out a default, such as `tokens: null`, changes nothing.
  const [oldValues, values] = views.map((view) => new Map(view.fields.map((each) => [each.path, each.value])));
  const differs = ({ path }) => (oldValues.get(path) ?? "null") !== (values.get(path) ?? "null");
  const written = (view) =>
    view.fields.filter((each) => !each.is_default && differs(each)).map((each) => [labelOf(each.path), each.value.replace(/^null$/, "not set")]);
  const [old, now] = requests.every((each) => each.form)
    ? requests.map((each) => ({ ...visible(fields, each.form), ...Object.fromEntries((each.form_changes ?? []).map(split)) }))
    : views.map((view) => Object.fromEntries(written(view)));
  return Object.keys({ ...now, ...old })
    .map((label) => [label, ...[old, now].map((values) => `${values[label] ?? ""}` || "–")])
    .filter(([, one, other]) => one !== other)
    .filter(([label], _, all) => !all.some(([inner]) => inner.startsWith(`${label}[`)));
}
