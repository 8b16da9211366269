/** An operator replaces the secret in one step, instead of adding the new secret first. */
import path from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import type { Finding } from '../../src/api/findings.ts';
import { startNode, type EmbeddedNode, type NodeOptions } from '../../src/index.ts';
import { until } from '../../src/lab/until.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { inProcess } from '../support/in-process-cli.ts';

const [OLD, NEW] = ['the first secret of the test', 'the second secret of the test'];

async function problemsAt({ url }: EmbeddedNode, ...checks: string[]): Promise<readonly Finding[]> {
  const { stdout } = await inProcess(['doctor', '-o', 'json', '--endpoints', url!]);
  const { findings } = JSON.parse(stdout) as { findings: Finding[] };
  return findings.filter(({ check, level }) => level !== 'ok' && checks.includes(check));
}

test('doctor reports an ignored secret, and a member that restarts with it names the cause', async () => {
  const directory = testDirectory();
  let secret: string | string[] = OLD;
  const start = async (name: string, join?: string[]): Promise<EmbeddedNode> => {
    const dataDir = path.join(directory, name);
    const node = await startNode({ name, dataDir, secret: () => secret, http: { port: 0 }, ...(join && { join }) });
    onTestFinished(() => node.close());
    return node;
  };
  const n1 = await start('n1');
  const n2 = await start('n2', [n1.address]);
  await until(() => n2.cluster().members.filter(({ role }) => role === 'voter').length === 2, { what: 'n2 votes' });

  secret = NEW;
  expect(await problemsAt(n1, 'secret')).toMatchObject([{ message: expect.stringContaining('not accepted by n1') }]);
  secret = OLD;
  expect(await problemsAt(n1, 'secret')).toEqual([]);

  secret = NEW;
  await n2.close();
  const refused = await start('n2');
  const cause = (): string | undefined => refused.readiness().checks.find(({ name }) => name === 'secret')?.detail;
  await until(() => cause() === 'this node shares no secret with n1', { what: 'n2 is refused' });
  const problems = JSON.stringify(await problemsAt(refused, 'leader', 'voters', 'secret', 'answers'));
  expect(problems).toContain('shares no secret with');
  expect(problems).not.toMatch(/network|kvorum recover/u);

  secret = [NEW, OLD];
  await until(() => refused.readiness().ready, { timeoutMs: 30_000, what: 'n2 is admitted again' });
});

test('a stranger with another secret at the address of a lost member is not taken for that member', async () => {
  const directory = testDirectory();
  const start = async (name: string, options: Partial<NodeOptions> = {}): Promise<EmbeddedNode> => {
    const dataDir = path.join(directory, name);
    const node = await startNode({ name, dataDir, secret: OLD, http: { port: 0 }, ...options });
    onTestFinished(() => node.close());
    return node;
  };
  const n1 = await start('n1');
  const n2 = await start('n2', { join: [n1.address] });
  await until(() => n2.cluster().members.filter(({ role }) => role === 'voter').length === 2, { what: 'n2 votes' });
  await n2.close();
  await start('stranger', { secret: NEW, listen: n2.address });
  const metrics = async (): Promise<string> => await (await fetch(`${n1.url}/metrics`)).text();
  await until(async () => /ERR_WRONG_SECRET"\} [1-9]/u.test(await metrics()), { what: 'n1 has met the stranger' });
  await until(() => n1.cluster().members.some(({ health }) => health === 'unreachable'), { what: 'n2 is missed' });

  const problems = JSON.stringify(await problemsAt(n1, 'leader', 'voters', 'secret', 'answers'));
  expect(problems).toContain('Loss of the majority');
  expect(problems).not.toContain('secret');
});
