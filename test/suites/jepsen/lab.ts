/**
 * Lab of real nodes and the network between them. Processes, directories and namespaces are removed
 * with the run, however it ends. The next lab removes mounts that a killed one left
 * behind.
 *
 * @example
 * const lab = await startLab({ nodes: 3, seed: 7 });
 * try {
 *   await lab.startAll();
 *   const leader = await lab.agreedLeader();
 *   leader.pause();
 * } finally {
 *   await lab.dispose();
 * }
 */
import { readdirSync, readFileSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';

import type { HostNetwork } from '../../../src/lab/network/host-network.ts';
import { NodeLab } from '../../../src/lab/node-lab.ts';
import type { LabNode } from '../../../src/lab/types.ts';
import { ENTRY } from '../../support/cli.ts';
import { isMakerDead, ownTag, TAG } from '../../support/processes/owner.ts';
import { expectedEnds } from './faults/index.ts';
import { lastErrorCode } from './faults/starting.ts';
import { findNetwork, makeNetwork, type NetworkChoice } from './networks/choose.ts';
import { commandNow } from './networks/command.ts';

const PREFIX = 'kvorum-lab-';
const NAMED = new RegExp(`^${PREFIX}${TAG.source}-`);

export interface LabOptions {
  /** Default 5. */
  readonly nodes?: number;
  readonly seed: number;
  /** Default `auto`. */
  readonly network?: NetworkChoice;
  /** One-way delay of every link that no fault shapes. Default 0. */
  readonly delayMs?: number;
  /** Additional arguments of every node. */
  readonly args?: readonly string[];
  /** Default: no output. */
  readonly log?: (message: string) => void;
  /** Ends the run from outside. */
  readonly signal?: AbortSignal;
}

/** Unexpected end of a process: the lab had not stopped it, or not in this way. */
export interface OwnEnd {
  readonly node: string;
  /** `SIGSEGV`, `code 1 with ERR_CORRUPT`. */
  readonly how: string;
  /** Whether an active fault allows it. */
  readonly expected: boolean;
  readonly lastWords: string;
}

/**
 * Prepares the cluster without starting a node. Rejects if the requested network does not work
 * here.
 */
export async function startLab(options: LabOptions): Promise<RunningLab> {
  removeLeftovers();
  const count = options.nodes ?? 5;
  const found = await findNetwork(options.network ?? 'auto');
  const network = await makeNetwork(found, count, options.seed);
  const lab = new RunningLab(options, network, found.why);
  // The data is one level down, so that a fault can mount a file system over the node's directory,
  // and the data contains nothing else.
  await lab.form((name) => ({
    dataDir: path.join(lab.directory, name, 'data'),
    args: options.args ?? [],
    entry: ENTRY,
  }));
  for (const node of lab.nodes) node.listeners.add(() => lab.noteEnd(node));
  if ((options.delayMs ?? 0) > 0) await keepDelayed(network, lab.nodes, options.delayMs!);
  return lab;
}

/** Delays all links, and makes each healing return to that delay. */
async function keepDelayed(network: HostNetwork, nodes: readonly LabNode[], delayMs: number): Promise<void> {
  const [shape, healAll] = [network.shape.bind(network), network.healAll.bind(network)];
  network.shape = (from, to, given) => shape(from, to, { delayMs, ...given });
  network.healAll = async () => {
    await healAll();
    for (const from of nodes) for (const to of nodes) if (to !== from) await network.shape(from, to, null);
  };
  await network.healAll();
}

export class RunningLab extends NodeLab {
  /** Reason for the choice of this network. */
  readonly networkReason: string;
  /** Nodes that ended although the lab had not stopped them, in order. */
  readonly ownEnds: OwnEnd[] = [];
  readonly #atExit = (): void => {
    for (const node of this.nodes) void node.kill();
    this.network.closeNow();
    removeDirectory(this.directory);
  };

  constructor(options: LabOptions, network: HostNetwork, networkReason: string) {
    super(network, { ...options, prefix: path.join(os.tmpdir(), `${PREFIX}${ownTag()}-`) });
    this.networkReason = networkReason;
    process.on('exit', this.#atExit);
  }

  noteEnd(node: LabNode): void {
    if (node.lastExit === null) return;
    const { code, signal } = node.lastExit;
    if (node.wasAskedToEnd && (signal !== null || code === 0)) return;
    const said = lastErrorCode(node);
    const how = signal ?? `code ${code} with ${said}`;
    const expected = signal === null && expectedEnds(node).includes(said);
    this.ownEnds.push({ node: node.name, how, expected, lastWords: node.logTail(5) });
    this.log(`${node.name} ended by itself: ${how}${expected ? ', as it should' : ''}`);
  }

  override async dispose(): Promise<void> {
    this.abort(new Error('the lab is closed'));
    await this.cluster.killAll();
    removeDirectory(this.directory);
    await super.dispose();
    process.off('exit', this.#atExit);
  }
}

function removeLeftovers(): void {
  for (const name of readdirSync(os.tmpdir())) {
    const [, pid, start] = NAMED.exec(name) ?? [];
    if (pid !== undefined && isMakerDead(`${pid}-${start}`)) removeDirectory(path.join(os.tmpdir(), name));
  }
}

/** Includes file systems that a fault has mounted in it. */
function removeDirectory(directory: string): void {
  for (const mountPoint of mountsBelow(directory)) commandNow('umount', ['-l', mountPoint]);
  rmSync(directory, { recursive: true, force: true, maxRetries: 3 });
}

/** Innermost first. */
function mountsBelow(directory: string): string[] {
  let mounts: string;
  try {
    mounts = readFileSync('/proc/self/mounts', 'utf8');
  } catch {
    return [];
  }
  return mounts
    .split('\n')
    .map((line) => line.split(' ')[1] ?? '')
    .filter((mountPoint) => mountPoint.startsWith(`${directory}/`))
    .reverse();
}
