/** Draws comparisons of Kvorum with etcd as SVG, in the colours of the manual's pictures. */

/** One measurement of both systems. A lower value is better, unless the title says otherwise. */
export interface Pair {
  readonly title: string;
  readonly kvorum: number;
  readonly etcd: number;
  readonly format: (value: number) => string;
}

/** Kvorum divided by etcd, in each round of one measurement. */
export interface Ratios {
  readonly title: string;
  readonly median: number;
  readonly min: number;
  readonly max: number;
}

const WIDTH = 820;
const MARGIN = 24;
const HEAD = 52;
const FOOT = 30;

const STYLE = `
    svg { --page: #ffffff; --line: #5b6673; --edge: #c9d1d9; --text: #1b232c; --soft: #56616d; --main: #0b7468; --other: #aab4bf; }
    @media (prefers-color-scheme: dark) {
      svg { --page: #10151b; --line: #9aa7b4; --edge: #3a4552; --text: #e8edf2; --soft: #a7b3bf; --main: #4fd1bf; --other: #5b6673; }
    }
    text { font: 14px system-ui, sans-serif; fill: var(--text, #1b232c); }
    .head { font-size: 16px; font-weight: 600; }
    .soft { fill: var(--soft, #56616d); }
    .page { fill: var(--page, #ffffff); stroke: var(--edge, #c9d1d9); }
    .kvorum { fill: var(--main, #0b7468); }
    .etcd { fill: var(--other, #aab4bf); }
    .range { stroke: var(--main, #0b7468); stroke-width: 2; }
    .grid { stroke: var(--edge, #c9d1d9); }
    .equal { stroke: var(--line, #5b6673); }
  `;

/** Returns two bars for each pair. The units differ, so each pair has a scale of its own. */
export function pairedBars(title: string, caption: string, pairs: readonly Pair[]): string {
  const [left, longest, rowHeight] = [380, 350, 52];
  const rows = pairs.flatMap(({ title: name, format, ...values }, row) => {
    const top = HEAD + row * rowHeight;
    const bars = (['kvorum', 'etcd'] as const).flatMap((system, index) => {
      const width = Math.max(2, Math.round((longest * values[system]) / Math.max(values.kvorum, values.etcd)));
      const y = top + index * 20;
      return [
        text(left - 8, y + 13, system === 'kvorum' ? 'Kvorum' : 'etcd', 'class="soft" text-anchor="end"'),
        `<rect class="${system}" x="${left}" y="${y}" width="${width}" height="16" rx="2"/>`,
        text(left + width + 8, y + 13, format(values[system])),
      ];
    });
    return [text(MARGIN, top + 23, name), ...bars];
  });
  return document(title, caption, HEAD + pairs.length * rowHeight + 8, rows);
}

/** Returns a dot with its range for each row, on a logarithmic axis with 1 in its middle. */
export function ratioDots(title: string, caption: string, rows: readonly Ratios[]): string {
  const [middle, half, rowHeight] = [460, 320, 24];
  const doublings = Math.ceil(Math.max(1, ...rows.flatMap(({ min, max }) => [-Math.log2(min), Math.log2(max)])));
  const xOf = (ratio: number): number => Math.round(middle + (half * Math.log2(ratio)) / doublings);
  const bottom = HEAD + rows.length * rowHeight;
  const grid = Array.from({ length: 2 * doublings + 1 }, (_, index) => 2 ** (index - doublings)).flatMap((ratio) => [
    `<path class="${ratio === 1 ? 'equal' : 'grid'}" d="M${xOf(ratio)} ${HEAD}V${bottom}"/>`,
    text(xOf(ratio), bottom + 20, ratio < 1 ? `1/${1 / ratio}` : `${ratio}`, 'class="soft" text-anchor="middle"'),
  ]);
  const dots = rows.flatMap(({ title: name, median, min, max }, row) => {
    const y = HEAD + (row + 0.5) * rowHeight;
    return [
      text(MARGIN, y + 5, name),
      `<path class="range" d="M${xOf(min)} ${y}H${xOf(max)}"/>`,
      `<circle class="kvorum" cx="${xOf(median)}" cy="${y}" r="5"/>`,
      text(xOf(max) + 10, y + 5, median.toFixed(2), 'class="soft"'),
    ];
  });
  return document(title, caption, bottom + 36, [...grid, ...dots]);
}

function text(x: number, y: number, content: string, attributes = ''): string {
  return `<text x="${x}" y="${y}"${attributes && ` ${attributes}`}>${content}</text>`;
}

function document(title: string, caption: string, bottom: number, elements: readonly string[]): string {
  const height = bottom + FOOT;
  const all = [
    `<title>${title}</title>`,
    `<style>${STYLE}</style>`,
    `<rect class="page" x="0.5" y="0.5" width="${WIDTH - 1}" height="${height - 1}" rx="10"/>`,
    text(MARGIN, 32, title, 'class="head"'),
    ...elements,
    text(MARGIN, bottom + 12, caption, 'class="soft"'),
  ];
  const size = `viewBox="0 0 ${WIDTH} ${height}" width="${WIDTH}" height="${height}"`;
  return `<svg xmlns="http://www.w3.org/2000/svg" ${size} role="img">\n  ${all.join('\n  ')}\n</svg>\n`;
}
