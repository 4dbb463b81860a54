// Many values: pictures and table fill as the cases arrive; a click opens a case.
import { html, useEffect, useState } from "./vendor/htm-preact.js";
import { api, hasEnded, pathOf, pause } from "./api.js";
import { go, start } from "./drafts.js";
import {
  capital,
  counted,
  headline,
  Picture,
  Status,
  Table,
  Trouble,
  useAction,
  Waiting,
  Warnings,
} from "./parts.js";
import { Stop } from "./solve.js";
import { Facts } from "./summary.js";

export function Study({ job, path, request }) {
  const { done, total, failed } = job.cases;
  const [limit, setLimit] = useState(100);
  const { run, error, isBusy } = useAction();
  const isOver = hasEnded(job);
  const hasCasesLeft = job.state === "failed" ? done > 0 : isOver && job.stopped_by;
  const stage = (done > 0 || job.state === "finished") && (isOver ? "end" : done);
  const table = (view) => `${path}/table?format=words&view=${view}&limit=${limit}`;
  const first = useLatest(table("show"), stage);
  const decision = first.data?.head.includes("verdict") && first.data;
  const isStale = isOver && first.isOld; // A sizing renumbers its cases at the end.
  const chosen = decision && decision.rows.findIndex((row) => row.includes("chosen"));
  const isPartial = first.data
    ? first.data.head[0] !== "case" || first.data.rows.length < Math.min(total, limit)
    : first.error;
  const cases = useLatest(table("cases"), isPartial && stage);
  const failures = useLatest(table("failed"), failed > 0 && stage);
  const pictures = useLatest(`${path}/pictures`, stage);
  const open = (number) =>
    run(async () => go(pathOf(await api(`${path}/cases/${number}`, { method: "POST" }))));
  const opener = (row) => (row.includes("not run") ? undefined : () => open(parseInt(row[0])));
  const more = ({ rows }) => total > limit && rows.length >= limit && (() => setLimit(limit * 10));
  const warnings = (first.data ?? cases.data)?.warnings;
  const counts =
    job.state === "queued"
      ? "Waiting for its turn"
      : `${done.toLocaleString("en")} of ${counted(total, "case")}`;
  return html`<section class="panel answer">
      ${isOver && html`<${Status} job=${job} warnings=${warnings} />`}
      <div class="heading">
        <h2 class=${isOver ? "" : "waiting"}>${job.state === "finished" ? headline(job.headline, first.data?.conclusion) : counts}${!isOver && failed > 0 && `, ${failed} failed`}</h2>
        ${!isOver && html`<${Stop} job=${job} path=${path}>Stop and keep the cases so far<//>`}
        ${hasCasesLeft && request && html`<${Continue} job=${job} request=${request} />`}
        ${
          isOver &&
          done > 0 &&
          html`<div class="buttons">
          <a class="button" href="v1/${path}/report" target="_blank">Open the report</a>
          <a class="button" href="v1/${path}/table?format=csv" download>Download the table</a>
        </div>`
        }
      </div>
      ${!isOver && html`<progress max=${total} value=${done} aria-label="Cases done"></progress>`}
      ${first.data && !isStale && html`<${Answers} table=${{ ...first.data, chosen }} opener=${opener} showMore=${more(first.data)} />`}
      <${Warnings} list=${warnings} />
      ${first.data?.question_title && html`<h3>${first.data.question_title}</h3>`}
      ${first.data && html`<${Facts} rows=${first.data.question} />`}
      <${Trouble} error=${job.error} />
    </section>
    ${
      stage &&
      html`<section class="panel">
      ${pictures.error && html`<p class="faint">The plots cannot be drawn: ${pictures.error.detail}. ${pictures.error.fix}</p>`}
      ${!pictures.data && !pictures.error && html`<div class="blank"><${Waiting}>Plotting<//></div>`}
      <div class="pair plots" aria-busy=${isOver && pictures.isOld}>${pictures.data?.map((drawing) => html`<${Picture} key=${drawing.name} drawing=${drawing} />`)}</div>
      <div aria-busy=${!!isBusy || isStale}>
        ${isPartial && cases.data && html`<h3>Cases</h3><${Answers} table=${cases.data} opener=${opener} showMore=${more(cases.data)} />`}
        ${failures.data && html`<h3>Failed cases</h3><${Answers} table=${failures.data} showMore=${more(failures.data)} />`}
      </div>
      <${Trouble} error=${error ?? first.error} />
    </section>`
    }`;
}

function Continue({ job, request }) {
  const { run, error, isBusy } = useAction();
  return html`<button class="primary" aria-busy=${!!isBusy} onClick=${() => run(() => start(request, job))}>Continue</button>
    <${Trouble} error=${error} />`;
}

/** A table above its title and what its rows share; a row that is a case opens it. */
function Answers({ table, opener, showMore }) {
  const note = table.title ? `${capital(table.title)}. ${table.note}` : table.note;
  return html`<${Table} table=${{ ...table, note }} label=${table.title || "all cases"} opener=${table.head[0] === "case" ? opener : null} />
    ${showMore && html`<p><button onClick=${showMore}>Show more rows</button></p>`}
    ${table.facts.length > 0 && html`<${Facts} rows=${table.facts} />`}`;
}

/** Fetch again when `stage` has changed: one request at a time, with rests that leave the cores to the study. */
function useLatest(path, stage) {
  const [found, setFound] = useState({});
  const [phase, setPhase] = useState("idle");
  const wanted = `${path} ${stage}`;
  useEffect(() => {
    if (
      !stage ||
      found.wanted === wanted ||
      phase === "asking" ||
      (phase === "resting" && stage !== "end")
    )
      return;
    const begun = performance.now();
    const keep = (key) => async (value) => {
      setFound({ wanted, [key]: value });
      setPhase("resting");
      await pause(500 + 2 * (performance.now() - begun));
      setPhase((now) => (now === "resting" ? "idle" : now));
    };
    setPhase("asking");
    api(path).then(keep("data"), keep("error"));
  }, [wanted, phase]);
  return { ...found, isOld: found.wanted !== wanted };
}
