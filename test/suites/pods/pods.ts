/**
 * Drills the chart, examples/peers and the Compose file on real pods. Exits with 1 if a step fails.
 *
 *     node test/suites/pods/pods.ts --kubeconfig FILE --image IMAGE --previous-image IMAGE \
 *       --s3-image IMAGE [chart] [secrets] [peers] [compose]
 *
 * The drills use the current context of FILE, and no other kubeconfig. They create namespaces named
 * kvorum-drill-*, and delete them afterwards. The cluster needs a default storage class. The images
 * are those of this checkout, of the last release, and of MinIO. kubectl, helm, docker-compose and
 * openssl must be in the PATH.
 */
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { parseArgs } from 'node:util';
import { parse } from 'yaml';

import { drillChart } from './chart-drill.ts';
import { drillCompose } from './compose-drill.ts';
import type { Drill } from './drill.ts';
import { Namespace } from './namespace.ts';
import { drillPeers } from './peers-drill.ts';
import { Disturbance } from './pod-load.ts';
import { drillSecrets } from './secrets-drill.ts';

const DRILLS = new Map([
  ['compose', drillCompose],
  ['chart', drillChart],
  ['secrets', drillSecrets],
  ['peers', drillPeers],
]);

function refuse(reason: string): never {
  console.error(`${reason}: see the head of test/suites/pods/pods.ts`);
  process.exit(2);
}

const TEXT = { type: 'string' } as const;
const { values, positionals } = parseArgs({
  options: { kubeconfig: TEXT, image: TEXT, 'previous-image': TEXT, 's3-image': TEXT },
  allowPositionals: true,
});
const required = (name: keyof typeof values): string => values[name] || refuse(`--${name} is missing`);
const kubeconfig = path.resolve(required('kubeconfig'));
const images = { image: required('image'), previousImage: required('previous-image'), s3Image: required('s3-image') };
const names = positionals.length > 0 ? positionals : [...DRILLS.keys()];
const drills = names.map((name) => [name, DRILLS.get(name) ?? refuse(`there is no drill ${name}`)] as const);
// Without a context, kubectl would try localhost, or the cluster in which it runs.
const context = (parse(readFileSync(kubeconfig, 'utf8')) as { 'current-context'?: string } | null)?.['current-context'];
if (!context) refuse(`${kubeconfig} has no current context`);

const stopping = new AbortController();
for (const name of ['SIGINT', 'SIGTERM']) process.once(name, () => stopping.abort());

async function run(name: string, steps: (drill: Drill) => Promise<void>): Promise<void> {
  const namespaces: Namespace[] = [];
  const directory = mkdtempSync(path.join(os.tmpdir(), 'kvorum-pods-'));
  try {
    await steps({
      ...images,
      directory,
      async newNamespace() {
        const namespace = new Namespace(kubeconfig, stopping.signal);
        namespaces.push(namespace);
        await namespace.create();
        return namespace;
      },
      async step(title, step) {
        const beganMs = Date.now();
        const note = await step().catch((error: unknown) => {
          if (!(error instanceof Disturbance)) throw error;
          process.exitCode = 1;
          return error;
        });
        const seconds = Math.round((Date.now() - beganMs) / 1000);
        const [verdict, detail] = note instanceof Disturbance ? ['FAIL', note.message] : ['ok  ', note];
        console.log(`${verdict} ${name}: ${title} (${seconds} s${typeof detail === 'string' ? `; ${detail}` : ''})`);
      },
    });
  } catch (error) {
    process.exitCode = 1;
    if (!stopping.signal.aborted) for (const namespace of namespaces) console.error(await namespace.describe());
    console.error(`FAIL ${name}:`, error);
  } finally {
    rmSync(directory, { recursive: true, force: true });
    await Promise.all(namespaces.map((namespace) => namespace.delete()));
  }
}

console.log(`context ${context}`);
for (const [name, steps] of drills) if (!stopping.signal.aborted) await run(name, steps);
