import { readdirSync } from 'node:fs';
import path from 'node:path';
import { expect, test } from 'vitest';
import { parse } from 'yaml';

import { codeIn, readPage, ROOT, tableRows } from '../support/pages.ts';

test('docs/reference/alerts.md has a remedy for every alert of ops/prometheus/alerts.yml, and no other alert', () => {
  const rules = readPage('ops/prometheus/alerts.yml').matchAll(/^ *- alert: (\w+)$/gmu);
  const declared = Array.from(rules, ([, name]) => name);
  const listed = tableRows(readPage('docs/reference/alerts.md'), 3).map(([name = '']) => codeIn(name)[0]);
  expect(declared.length).toBeGreaterThan(0);
  expect(listed).toEqual(declared);
});

interface Rule {
  readonly alert: string;
  readonly expr: string;
  readonly labels: { readonly severity: string };
}

const { groups } = parse(readPage('ops/prometheus/alerts.yml')) as { groups: { rules: Rule[] }[] };
const RULES = groups.flatMap(({ rules }) => rules);

test('docs/reference/alerts.md has exactly the critical alerts in bold', () => {
  const bold = tableRows(readPage('docs/reference/alerts.md'), 3).filter(([name = '']) => name.startsWith('**'));
  const critical = RULES.filter(({ labels }) => labels.severity === 'critical');
  expect(bold.map(([name = '']) => codeIn(name)[0])).toEqual(critical.map(({ alert }) => alert));
});

test('each alert that a check names has a rule on its finding, and no rule waits for another finding', () => {
  const checks = readdirSync(path.join(ROOT, 'src/node/health')).map((file) => readPage(`src/node/health/${file}`));
  const named = new Set(checks.join('').match(/(?<=')Kvorum[A-Z]\w+(?=')/gu));
  const read = new Set(RULES.flatMap(({ expr }) => expr.match(/(?<=kvorum_finding\{alert=")\w+/gu) ?? []));
  // Their rules compare all nodes, also those that have no findings because they are down.
  expect(named).toEqual(new Set([...read, 'KvorumNoLeader', 'KvorumNodeWithoutLeader']));
});

test('the tests for promtool try each alert', () => {
  const tests = ['', 'quick-', 'cell-'].map((kind) => readPage(`ops/prometheus/${kind}alerts.test.yml`)).join('');
  expect(new Set(tests.match(/(?<=alertname: )\w+/gu))).toEqual(new Set(RULES.map(({ alert }) => alert)));
});
