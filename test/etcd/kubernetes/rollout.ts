/**
 * Tries ops/kubernetes with the real controllers of StatefulSets and disruption budgets. No machine
 * runs the pods: this module reports their readiness, and answers `kubectl exec`.
 */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';

import { until } from '../../../src/lab/until.ts';
import { ClientProcess } from '../clients/client-process.ts';
import type { ControlPlane, KubeObject } from './control-plane.ts';

const ROOT = path.join(import.meta.dirname, '../../..');
const FOLDER = path.join(ROOT, 'ops/kubernetes');
const PODS = '/api/v1/namespaces/default/pods';
const OF_KVORUM = `${PODS}?labelSelector=app%3Dkvorum`;
/** Last release whose manifest has a rolling update. */
const RELEASE = '4ff985d';
const NAMES = ['kvorum-0', 'kvorum-1', 'kvorum-2'];
const WAIT = { timeoutMs: 180_000, pollMs: 200 };

interface Pod extends KubeObject {
  readonly spec: { readonly containers: readonly { readonly image: string }[] };
  readonly status: { readonly conditions?: readonly { readonly status: string }[] };
}

/** `directory` has the kubeconfig of the control plane. */
export async function checkRollouts(plane: ControlPlane, bin: string, directory: string): Promise<void> {
  const tools = path.join(directory, 'tools');
  const members = path.join(tools, 'members');
  mkdirSync(tools);
  const real = `"${path.resolve(bin, 'kubectl')}" --kubeconfig "${directory}/kubeconfig" --cache-dir "${tools}/cache"`;
  const kubectl = `#!/bin/sh\nif [ "$1" = exec ]; then cat "${members}"; else exec ${real} "$@"; fi\n`;
  writeFileSync(path.join(tools, 'kubectl'), kubectl, { mode: 0o700 });
  const shell = (script: string): ClientProcess =>
    new ClientProcess(['sh', '-ec', `cd "${FOLDER}"; PATH="${tools}:$PATH"; ${script}`], WAIT.timeoutMs);
  const listVoters = (...unreachable: readonly string[]): void => {
    const rows = [
      ...NAMES.map((name) => `${name} voter alive`),
      ...unreachable.map((name) => `${name} voter unreachable`),
    ];
    writeFileSync(members, `NAME ROLE HEALTH\n${rows.join('\n')}\n`);
  };

  const down = new Set<string>();
  /** Reports the readiness of the pods, and returns their number. Two of them must be ready. */
  const report = async (isStarting = false): Promise<number> => {
    const pods = (await plane.must('GET', OF_KVORUM)).items as readonly Pod[];
    const ready = pods.filter(({ status }) => status.conditions?.some((each) => each.status === 'True'));
    for (const { metadata, spec, status } of pods) {
      const isReady = !down.has(metadata.name) && spec.containers[0]!.image === 'kvorum';
      // With an old date, nothing waits for `minReadySeconds`.
      const lastTransitionTime = '2020-01-01T00:00:00Z';
      const conditions = [{ type: 'Ready', status: isReady ? 'True' : 'False', lastTransitionTime }];
      if (status.conditions?.[0]?.status === conditions[0]!.status) continue;
      await plane.send('PATCH', `${PODS}/${metadata.name}/status`, { status: { phase: 'Running', conditions } });
    }
    if (!isStarting) fewestReady = Math.min(fewestReady, ready.length);
    return pods.length;
  };
  let fewestReady = NAMES.length;
  /** Runs a script. Returns its output, and the pods that were deleted meanwhile. */
  const run = async (script: string): Promise<{ output: string; deleted: string[] }> => {
    await report();
    const events = await plane.watch(PODS, (await plane.must('GET', OF_KVORUM)).metadata.resourceVersion);
    const child = shell(script);
    await until(async () => (await report()) > 0 && !child.isRunning, { what: script, ...WAIT });
    const output = await child.output().catch(() => `failed: ${child.stderr}`);
    assert.ok(fewestReady >= 2, `only ${fewestReady} pods were ready during ${script}`);
    return { output, deleted: events.flatMap((event) => /^DELETED (kvorum.*)/u.exec(event)?.[1] ?? []) };
  };
  const assertBlocked = async (script: string, obstacle: RegExp, expected: readonly string[]): Promise<void> => {
    const { output, deleted } = await run(`${script}; sh rollout.sh kvorum 5`);
    assert.match(output, obstacle);
    assert.deepEqual(deleted, expected);
  };
  const assertRolled = async (script: string, expected: readonly string[]): Promise<void> => {
    const { output, deleted } = await run(`${script}; sh rollout.sh`);
    assert.match(output, /all pods of kvorum are current and ready/u);
    assert.deepEqual(deleted, expected);
  };
  const APPLY = 'kubectl apply --filename kvorum.yaml';

  const released = execFileSync('git', ['show', `${RELEASE}:ops/kubernetes/kvorum.yaml`], {
    cwd: ROOT,
    encoding: 'utf8',
  });
  await shell('kubectl apply --filename -').output(released);
  await until(async () => (await report(true)) === NAMES.length, { what: 'the pods of the release', ...WAIT });
  listVoters();

  // The upgrade meets a pod that is down, and stays down after its restart.
  down.add('kvorum-0');
  await assertBlocked(APPLY, /gave up .* 2 of 3 pods are ready/u, ['kvorum-0']);
  down.clear();
  listVoters('kvorum-3');
  await assertBlocked('true', /gave up .* the voter kvorum-3 is unreachable/u, []);
  listVoters();
  await assertRolled('true', ['kvorum-2', 'kvorum-1']);
  await assertRolled(APPLY, []);

  const wrong = "sed 's/image: kvorum/image: wrong/' kvorum.yaml | kubectl apply --filename -";
  await assertBlocked(wrong, /gave up .* 2 of 3 pods are ready/u, ['kvorum-2']);
  await assertRolled(APPLY, ['kvorum-2']);

  // The steps for a damaged volume.
  const uidOfVolume = (): Promise<string> =>
    shell('kubectl get pvc data-kvorum-1 -o jsonpath={.metadata.uid}').output();
  const damaged = await uidOfVolume();
  await assertRolled('kubectl delete pvc/data-kvorum-1 pod/kvorum-1', ['kvorum-1']);
  assert.notEqual(await uidOfVolume(), damaged);

  // As in a restore. No pod is ready before a majority runs, so all must start at once.
  await shell(
    'kubectl scale statefulset kvorum --replicas=0; kubectl wait --for=delete pod --selector app=kvorum',
  ).output();
  assert.equal(
    (await plane.must('GET', '/api/v1/namespaces/default/persistentvolumeclaims')).items!.length,
    NAMES.length,
  );
  for (const name of NAMES) down.add(name);
  await shell(APPLY).output();
  await until(async () => (await report(true)) === NAMES.length, { what: 'a cold start', ...WAIT });

  const dryRun = 'kubectl apply --dry-run=server --filename';
  await shell(`${dryRun} maintenance.yaml; sh cells.sh 2 | ${dryRun} -`).output();
}
