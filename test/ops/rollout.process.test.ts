/**
 * The first eviction of rollout.sh, with a `kubectl` that prints a fixed state. The script meets
 * the real controllers in test/etcd/kubernetes/rollout.ts.
 */
import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { promisify } from 'node:util';
import { expect, test } from 'vitest';

import { needs } from '../support/needs.ts';
import { testDirectory } from '../support/temporary-directory.ts';

const SCRIPT = path.join(import.meta.dirname, '../../ops/kubernetes/rollout.sh');
const POD_COLUMNS = { ready: 'True <none>', unready: 'False <none>', ending: 'True 2026-12-30T00:00:00Z' };
/** The script sees a deadline that has passed after its first step. */
const DATE = '#!/bin/sh\necho >>"$0.calls"\nwc -l <"$0.calls"\n';

/** Returns the output of one step for three replicas. The lists begin with kvorum-0. */
async function step(
  pods: readonly (keyof typeof POD_COLUMNS)[],
  voters: readonly string[],
  available = 3,
): Promise<string> {
  const directory = testDirectory();
  const kubectl = `#!/bin/sh
case "$1 $2" in
  'get poddisruptionbudget') echo default ;;
  'get statefulset') echo 2 2 3 new ${available} ;;
  'get pods') echo '${pods.map((pod, at) => `kvorum-${at} uid old ${POD_COLUMNS[pod]}`).join('\n')}' ;;
  exec*) echo 'NAME ROLE HEALTH\n${voters.map((health, at) => `kvorum-${at} voter ${health}`).join('\n')}' ;;
  'create --raw') cat ;;
  *) exit 1 ;;
esac`;
  writeFileSync(path.join(directory, 'kubectl'), kubectl, { mode: 0o700 });
  writeFileSync(path.join(directory, 'date'), DATE, { mode: 0o700 });
  const env = { PATH: `${directory}:/usr/bin:/bin` };
  const { stdout, stderr } = await promisify(execFile)('sh', [SCRIPT, 'kvorum', '0'], { env }).catch(
    (error: { stdout: string; stderr: string }) => error,
  );
  return stdout || stderr;
}

const READY = ['ready', 'ready', 'ready'] as const;
const ONE_UNREADY = ['ready', 'unready', 'ready'] as const;
const alive = (count: number): string[] => Array.from({ length: count }, () => 'alive');

test.for([
  ['all are healthy', READY, alive(3), /^restarting kvorum-2/u],
  ['a pod that votes is not ready', ONE_UNREADY, alive(3), /^restarting kvorum-1/u],
  ['a pod is down beside a lost voter', ONE_UNREADY, ['alive', 'unreachable', 'suspect'], /^restarting kvorum-1/u],
  ['no pod is ready', ['unready', 'unready', 'unready'], [], /^restarting kvorum-2/u],
  ['a pod that is not ready has the deciding vote', ONE_UNREADY, ['alive', 'alive', 'suspect'], /kvorum-2 is suspect/u],
  ['voters are being scaled away', [...READY, 'ending', 'ending'], alive(5), /kvorum-4 has no ready pod/u],
  ['there are two voters', ONE_UNREADY, alive(2), /no majority without kvorum-1/u],
  ['the list of members is empty', READY, [], /shows no voter/u],
] as const)('rollout.sh keeps the majority if %s', needs('linux'), async ([, pods, voters, output]) => {
  expect(await step(pods, voters)).toMatch(output);
});

test('rollout.sh waits for minReadySeconds, except to replace a pod that is not ready', needs('linux'), async () => {
  expect(await step(READY, alive(3), 2)).toMatch(/has not been ready for minReadySeconds/u);
  expect(await step(ONE_UNREADY, alive(3), 1)).toMatch(/^restarting kvorum-1/u);
});
