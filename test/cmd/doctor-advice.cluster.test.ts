/** Follows the advice of `kvorum doctor` on three real members with an access policy. */
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';

import { afterAll, beforeAll, expect, test } from 'vitest';

import { withFlags } from '../../cmd/output/advised-command.ts';
import type { Finding } from '../../src/api/findings.ts';
import { startNode, type KvorumNode } from '../../src/index.ts';
import { commandsIn, DOCTOR, messagesIn, wordsOf } from '../docs/advice.ts';
import { until } from '../../src/lab/until.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';
import { inProcess } from '../support/in-process-cli.ts';

const SECRET = 'the secret of the test';
const directory = suiteDirectory();
const file = (name: string): string => path.join(directory, name);
const nodes = new Map<string, KvorumNode>();
let starts = 0;

const n1 = (): KvorumNode => nodes.get('n1')!;
const isVoter = (name: string): boolean =>
  n1()
    .cluster()
    .members.some((one) => one.name === name && one.role === 'voter');

/** Starts a node with an empty data directory, and waits for its vote. */
async function join(name: string): Promise<void> {
  const options = { name, dataDir: file(`data-${starts++}`), secret: SECRET, http: { port: 0 } };
  nodes.set(name, await startNode(name === 'n1' ? options : { ...options, join: [n1().address] }));
  await until(() => nodes.get(name)!.readiness().ready && isVoter(name), { what: `${name} votes` });
}

/** Returns the flags of a caller with the token of a principal. */
function as(principal: string): string[] {
  const endpoints = Array.from(nodes.values(), ({ url }) => url).join(',');
  return ['--endpoints', endpoints, '--http-token-file', file(`${principal} token`)];
}

async function succeed(args: readonly string[]): Promise<string> {
  const { code, stdout, stderr } = await inProcess(args);
  expect(code, `kvorum ${args.join(' ')}\n${stdout}${stderr}`).toBe(0);
  return stdout;
}

async function doctor(principal: string): Promise<readonly Finding[]> {
  const { stdout } = await inProcess(['doctor', '-o', 'json', ...as(principal)]);
  return (JSON.parse(stdout) as { findings: Finding[] }).findings;
}

beforeAll(async () => {
  for (const name of ['n1', 'n2', 'n3']) await join(name);
  // Advice gets `n3` for the name of a member, and for that of a principal.
  const principals = { root: { roles: ['admin'] }, n3: { write: ['orders/'] } };
  writeFileSync(file('access.json'), JSON.stringify({ enforce: true, principals }));
  writeFileSync(file('secret'), SECRET, { mode: 0o600 });
  const withSecret = ['--secret-file', file('secret'), '--endpoints', n1().url!];
  await succeed(['access', 'apply', file('access.json'), ...withSecret]);
  for (const name of Object.keys(principals)) {
    writeFileSync(file(`${name} token`), await succeed(['access', 'token', name, ...withSecret]), { mode: 0o600 });
  }
  const token = readFileSync(file('root token'), 'utf8').trim();
  writeFileSync(file('stranger token'), `${token.slice(0, -9)}forgeries`, { mode: 0o600 });
});

afterAll(async () => {
  await Promise.all(Array.from(nodes.values(), (node) => node.close()));
});

/** Returns the word that an operator would type, after creating what a placeholder stands for. */
async function filledIn(word: string): Promise<string> {
  if (word === 'ID') return (await n1().leases.grant({ ttlMs: 60_000 })).id;
  if (word === 'NAME') await n1().counters.add(word, 1);
  if (word === 'SPACE') await n1().shards.create(word);
  return /^FILE$|\.kvorum$/u.test(word) ? file(word) : word;
}

const advised = new Set(messagesIn(DOCTOR).flatMap(({ text }) => commandsIn(text, 'n3')));

test.each([...advised])('`kvorum %s` works as doctor prints it', async (args) => {
  const [printed = ''] = commandsIn(withFlags(`\`kvorum ${args}\``, as('root')), '');
  // The operator runs `init` in the folder of the cluster.
  const folder = args === 'init' ? ['--dir', file('cluster')] : [];
  if (folder.length > 0) await succeed(['init', 'n1=127.0.0.1', ...folder]);
  await succeed([...(await Promise.all(wordsOf(printed).map(filledIn))), ...folder]);
  // The next command needs three voters again.
  if (args.startsWith('member demote')) await succeed(['member', 'promote', 'n3', '--timeout', '60s', ...as('root')]);
  if (!args.startsWith('member remove')) return;
  await nodes.get('n3')!.close();
  await join('n3');
});

test('a check that lacks the metrics is not ok, and the advice names the role that it needs', async () => {
  const findings = await doctor('n3');
  expect(findings.filter(({ level }) => level === 'ok').map(({ check }) => check)).toEqual([
    'leader',
    'voters',
    'versions',
    'modes',
  ]);
  expect(findings.find(({ check }) => check === 'answers')?.help).toContain('the role monitor');
});

test.each(['doctor', 'status', 'member list', 'upgrade'])(
  'kvorum %s reports a refusal, and no outage',
  async (command) => {
    const { code, stderr } = await inProcess([...wordsOf(command), ...as('stranger')]);
    expect([code, stderr]).toEqual([1, expect.stringMatching(/^kvorum: ERR_UNAUTHENTICATED: /u)]);
  },
);

test('a dead voter is named as not checked, and the advised command replaces it', async () => {
  await nodes.get('n3')!.close();
  const helpFor = async (name: string) => (await doctor('root')).find(({ check }) => check === name)?.help;
  const [command = ''] = commandsIn(await until(() => helpFor('voters'), { what: 'advice', pollMs: 200 }), '');
  const findings = await doctor('root');
  expect(findings.find(({ check }) => check === 'progress')).toMatchObject({
    message: 'all have applied what is committed (not checked: n3)',
  });
  expect(findings.find(({ check }) => check === 'answers')?.help).toMatch(/^start the node/u);
  await succeed(wordsOf(command));
  await join('n3');
  await until(async () => (await helpFor('voters')) === null, { what: 'three voters', pollMs: 200 });
});
