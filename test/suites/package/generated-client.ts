/**
 * Generates a client from `/openapi.json` of the packed package, as a user of another stack does.
 * A program with that client must compile, and then puts, gets, takes a lock on a lease, and
 * releases it.
 */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { makeProject, run, step } from './workspace.ts';

const TOOLS = ['openapi-typescript@7.13.0', 'openapi-fetch@0.17.0', 'typescript@5.9.3'];

/** Runs `use` with the URL of a new node. */
const NODE = `
  import { startNode } from 'kvorum';
  export async function withNode(use) {
    const node = await startNode({ dataDir: 'data', http: { port: 0 } });
    await use(node.url).finally(() => node.close());
  }
`;

const SAVE_DOCUMENT = `
  import { writeFileSync } from 'node:fs';
  import { withNode } from './node.mjs';
  await withNode(async (url) => writeFileSync('openapi.json', await (await fetch(url + '/openapi.json')).text()));
`;

/** It gives no optional field, so it compiles only if the generator has made none required. */
const PROGRAM = `
  import createClient from 'openapi-fetch';
  import type { paths } from './api.d.ts';

  function check(what: string, holds: boolean): void {
    if (!holds) throw new Error('the generated client failed at: ' + what);
  }

  function dataOf<T>({ data, error }: { data?: T; error?: unknown }): T {
    if (data === undefined) throw new Error(JSON.stringify(error));
    return data;
  }

  export async function use(baseUrl: string): Promise<void> {
    const client = createClient<paths>({ baseUrl });
    const key = { path: { key: 'shop/name' } };
    const headers = { 'content-type': 'text/plain' };
    const put = await client.PUT('/v1/kv/{key}', { params: key, headers, body: 'Ä', bodySerializer: (body) => body });
    check('put', dataOf(put).created);
    check('get', dataOf(await client.GET('/v1/kv/{key}', { params: key, parseAs: 'text' })) === 'Ä');

    const { id: lease } = dataOf(await client.POST('/v1/leases', { body: {} }));
    const params = { path: { name: 'orders/42' } };
    const { token } = dataOf(await client.POST('/v1/locks/{name}/acquire', { params, body: { lease } }));
    check('a token of more than 32 bits', token > 2 ** 32);
    const second = await client.POST('/v1/locks/{name}/acquire', { params, body: {} });
    check('a lock that is held', second.error?.code === 'ERR_LOCK_HELD');
    dataOf(await client.POST('/v1/locks/{name}/release', { params, body: { token } }));
    check('release', dataOf(await client.GET('/v1/locks/{name}', { params })).holders.length === 0);
  }
`;

export function checkGeneratedClient(tarball: string): void {
  step('generate a client with openapi-typescript');
  const project = makeProject('generated-client', { type: 'module' });
  run('npm', ['install', '--no-audit', '--no-fund', tarball, ...TOOLS], project);
  const main = "import { withNode } from './node.mjs'; import { use } from './program.ts'; await withNode(use);";
  const files = { 'node.mjs': NODE, 'save.mjs': SAVE_DOCUMENT, 'program.ts': PROGRAM, 'main.mjs': main };
  for (const [name, text] of Object.entries(files)) writeFileSync(join(project, name), text);
  const bin = join(project, 'node_modules', '.bin');
  run(process.execPath, ['save.mjs'], project);
  run(join(bin, 'openapi-typescript'), ['openapi.json', '--output', 'api.d.ts'], project);

  step('a key and a lock by the generated client');
  const options = ['--noEmit', '--strict', '--module', 'nodenext', '--target', 'es2022'];
  run(join(bin, 'tsc'), [...options, 'program.ts'], project);
  run(process.execPath, ['main.mjs'], project);
}
