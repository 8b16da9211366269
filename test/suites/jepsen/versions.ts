/** Versions of Kvorum, Node.js and the system of a run. */
import { readFileSync } from 'node:fs';

import { machineInfo } from '../../../bench/machine.ts';

export interface Versions {
  readonly kvorum: string;
  readonly commit: string;
  readonly node: string;
  readonly system: string;
}

export function versions(): Versions {
  const manifest = readFileSync(new URL('../../../package.json', import.meta.url), 'utf8');
  const { version } = JSON.parse(manifest) as { version: string };
  const { cpu, cores, memoryGiB, system, commit } = machineInfo();
  return {
    kvorum: version,
    commit: commit ?? 'unknown',
    node: process.version,
    system: `${system}, ${cores} × ${cpu}, ${memoryGiB} GiB`,
  };
}
