/** Tests the prompts of the command line in a terminal. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import path from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { cleanEnvironment, ENTRY } from '../support/cli.ts';
import { needs, program } from '../support/needs.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';

const directory = suiteDirectory();
let node: EmbeddedNode;

beforeAll(async () => {
  node = await startNode({ dataDir: path.join(directory, 'n1'), http: { port: 0 } });
});
afterAll(() => node.close());

describe('a prompt', needs('linux', program('script')), () => {
  test.for([
    { typed: 'n\n', code: 1, text: 'kvorum: nothing was changed, because the answer is not "yes"' },
    { typed: '\u0004', code: 1, text: 'kvorum: nothing was changed' },
    { typed: 'YES\n', code: 0, text: 'restored 1' },
  ])('ends with $code and without an error code after $typed', async ({ typed, code, text }) => {
    const { revision } = await node.put('a', 'old');
    await node.delete('a');
    const variables = { NODE: process.execPath, ENTRY, KVORUM_ENDPOINTS: node.url!, XDG_CACHE_HOME: directory };
    const env = cleanEnvironment({ ...variables, SHELL: '/bin/sh' });
    const session = spawn('script', ['-qec', `"$NODE" "$ENTRY" undo a --revision ${revision}`, '/dev/null'], { env });
    let output = '';
    session.stdout.on('data', (chunk) => {
      const wasAsked = output.includes('Type yes');
      output += String(chunk);
      if (!wasAsked && output.includes('Type yes')) session.stdin.write(typed);
    });
    expect([(await once(session, 'close'))[0], output]).toEqual([code, expect.stringContaining(text)]);
    expect(output).not.toMatch(/ERR_|--help/u);
    expect((await node.get('a')).entry !== null).toBe(code === 0);
  });
});
