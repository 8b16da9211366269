/** The report of a run: one HTML page that loads nothing. */
import type { RunResult } from '../run/result.ts';
import type { Call } from '../run/timeline.ts';
import { isAimed, type ProcessGroup } from './aimed-calls.ts';
import { CHART_STYLE, drawChart, escape } from './chart.ts';
import { drawLanes, hasFocus, LANE_STYLE, type Lanes } from './lanes.ts';

export interface Observed {
  readonly calls: readonly Call[];
  readonly groups: readonly ProcessGroup[];
  readonly lanes: Lanes;
  /** Sentence on the faults at the time of the violation; empty if there is none. */
  readonly cause: string;
  /** Further lines on the run. */
  readonly notes: readonly string[];
}

const STYLE = `
body { font: 15px/1.45 system-ui, sans-serif; color: #111; background: #fff; max-width: 1120px; margin: 2em auto; padding: 0 1em; }
h1 { font-size: 1.4em; line-height: 1.3; margin: 0.2em 0; overflow-wrap: anywhere; } h2 { font-size: 1.1em; margin: 1.8em 0 0.4em; }
table { border-collapse: collapse; width: 100%; } th, td { text-align: left; vertical-align: top; padding: 0.25em 0.7em 0.25em 0; border-bottom: 1px solid #ccc; }
td.n, th.n { text-align: right; font-variant-numeric: tabular-nums; }
code, pre { font: 13px ui-monospace, monospace; } pre { white-space: pre-wrap; background: #f4f4f4; padding: 0.6em; }
.ok { font-weight: 600; color: #0a5c2b; } .bad, .violation, .error { font-weight: 700; color: #a00; } .void, .unknown { font-weight: 700; color: #7a4b00; }
svg { width: 100%; height: auto; margin: 0.6em 0 1em; break-inside: avoid; }
svg text { font: 12px system-ui, sans-serif; fill: #111; } .grid { stroke: #ddd; } .frame { fill: none; stroke: #777; }
header p, figcaption { font-size: 13px; color: #444; margin: 0.3em 0; } figure { margin: 0; } figure svg { margin-bottom: 0; }
${CHART_STYLE}
${LANE_STYLE}
@media print { body { margin: 0; font-size: 11px; } * { print-color-adjust: exact; -webkit-print-color-adjust: exact; } tr { break-inside: avoid; } }
`;

const CAPTION = `Bands are faults, until they have healed. Clients keep calling faulty processes on purpose. A failed
call is grey if a fault had hit the process that it went to, while a majority of the nodes (and an instance of each service) was
not hit. All other errors are coloured, so an outage stays visible.`;

export function renderReport(result: RunResult, { calls, groups, lanes, cause, notes }: Observed): string {
  const { faults, loadMs } = result;
  const chart = drawChart({ calls, faults, loadMs, isAimed: (call) => isAimed(call, faults, groups) });
  const figure = `<figure>${chart}<figcaption>${CAPTION}</figcaption></figure>`;
  // The picture of a violation comes first.
  const [first, second] = hasFocus(lanes) ? [drawLanes(lanes), figure] : [figure, drawLanes(lanes)];
  return `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<title>Fault lab: ${result.verdict}, seed ${result.seed}</title>
<style>${STYLE}</style>
<header>
<div>Fault lab: <span class="${result.verdict}">${result.verdict}</span>, seed ${result.seed}</div>
<h1>${escape(result.summary)}</h1>
${cause === '' ? '' : `<div>${escape(cause)}</div>`}
${result.coverage.map((line) => `<p>${escape(line)}</p>`).join('')}
${first}
</header>
${problems('All violations (times of the checker are in µs)', result.violations)}${problems('Errors of the lab', result.errors)}${problems('Why the run is void', result.voids)}
<h2>The whole run</h2>
<p>Operations in ${(result.loadMs / 1000).toFixed(0)} s: ${result.ok} successful, ${result.fail} refused, ${result.unknown} with an unknown outcome. ${escape(result.date)}<br>
${notes.map(escape).join('<br>\n')}</p>
${second}
<h2>Workloads</h2>
${table(
  ['workload', 'verdict', '#operations', '#ok', '#fail', '#unknown', '#keys', 'model', '#check, ms'],
  result.workloads.map((one) => [
    `${escape(one.name)}<br><small>${escape(one.about)}</small>`,
    `<span class="${one.verdict}">${one.verdict}</span>${one.reason === null ? '' : `<br>${escape(one.reason)}`}${one.picture === null ? '' : `<br><a href="${escape(one.picture)}">the search of the checker</a>`}${one.figures === null ? '' : `<br><small>${escape(one.figures)}</small>`}`,
    ...[one.operations, one.ok, one.fail, one.unknown, one.keys].map(String),
    escape(one.model),
    String(one.checkMs),
  ]),
)}
<h2>Kinds of faults</h2>
${table(
  ['fault', '#injected', '#nothing to do', ''],
  result.nemeses.map(({ name, about, skipped, injected, passed }) => [
    escape(name),
    ...(skipped === null ? [String(injected), String(passed)] : ['–', '–']),
    skipped === null ? escape(about) : `<em>skipped: ${escape(skipped)}</em>`,
  ]),
)}
<h2>Faults</h2>
${table(
  ['#from, s', '#to, s', '#healed, s', 'fault', 'what'],
  result.faults
    .toSorted((a, b) => a.startMs - b.startMs)
    .map(({ nemesis, what, startMs, healMs, healedMs }) => [
      ...[startMs, healMs, healedMs].map((ms) => (ms / 1000).toFixed(1)),
      escape(nemesis),
      escape(what),
    ]),
)}
<h2>Errors of operations</h2>
${table(
  ['answer', '#times'],
  Object.entries(result.endings).map(([error, count]) => [escape(error), String(count)]),
)}
</html>
`;
}

function problems(title: string, texts: readonly string[]): string {
  if (texts.length === 0) return '';
  return `<h2>${title}</h2>${texts.map((text) => `<pre>${escape(text)}</pre>`).join('')}\n`;
}

/** A heading that begins with # is that of a numeric column. Cells are HTML. */
function table(headings: readonly string[], rows: readonly (readonly string[])[]): string {
  const kinds = headings.map((heading) => (heading.startsWith('#') ? ' class="n"' : ''));
  const head = headings.map((heading, index) => `<th${kinds[index]}>${escape(heading.replace(/^#/, ''))}</th>`);
  const body = rows.map(
    (row) => `<tr>${row.map((cell, index) => `<td${kinds[index] ?? ''}>${cell}</td>`).join('')}</tr>`,
  );
  return `<table><tr>${head.join('')}</tr>\n${body.join('\n')}</table>`;
}
