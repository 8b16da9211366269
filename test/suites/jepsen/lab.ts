/**
 * Lab of real nodes and the network between them. Processes, directories and namespaces are removed
 * with the run, however it ends. If the lab dies, the kernel kills paused nodes (setpriv
 * --pdeathsig), and the others see the end of their standard input. A separate process waits for
 * the death of the lab and removes the directory. The next lab removes mounts and namespaces that a
 * killed one left behind.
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
import { randomBytes } from 'node:crypto';
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync, mkdtempSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';

import { dieWithParent } from '../../support/processes/bound-child.ts';
import { removeAfterDeath } from '../../support/processes/leftovers.ts';
import { startArguments } from '../../support/processes/node-process.ts';
import { isMakerDead, ownTag, TAG } from '../../support/processes/owner.ts';
import { Random } from '../../../src/testing/random.ts';
import { until } from '../../integration/until.ts';
import { RealNode, type OwnEnd } from './lab-node.ts';
import { callNode } from './http-client.ts';
import { commandNow } from './networks/command.ts';
import { findNetwork, makeNetwork, type NetworkChoice } from './networks/choose.ts';
import type { HostNetwork } from './networks/host-network.ts';
import type { Chance, Lab, LabNode } from './types.ts';

const PREFIX = 'kvorum-lab-';
const NAMED = new RegExp(`^${PREFIX}${TAG.source}-`);
const LEADER_TIMEOUT_MS = 60_000;
const VIEW_TIMEOUT_MS = 1000;

export interface LabOptions {
  /** Default 5. */
  readonly nodes?: number;
  readonly seed: number;
  /** Default `auto`. */
  readonly network?: NetworkChoice;
  /** Additional arguments of every node. */
  readonly args?: readonly string[];
  /** Default: no output. */
  readonly log?: (message: string) => void;
  /** Ends the run from outside. */
  readonly signal?: AbortSignal;
}

/** Cluster state as a node reports it. */
export interface View {
  readonly name: string;
  readonly leader: string | null;
  readonly term: number;
  readonly revision: number;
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
  const lab = new RunningLab(options, count, network, found.why);
  network.attach(lab.nodes);
  return lab;
}

export class RunningLab implements Lab {
  readonly directory: string;
  readonly nodes: readonly RealNode[];
  readonly network: HostNetwork;
  /** Reason for the choice of this network. */
  readonly networkReason: string;
  readonly chance: Chance;
  readonly signal: AbortSignal;
  /** Nodes that ended although the lab had not stopped them, in order. */
  readonly ownEnds: OwnEnd[] = [];
  readonly #log: (message: string) => void;
  readonly #controller = new AbortController();
  readonly #atExit = (): void => this.#leave();
  #disposed = false;

  constructor(options: LabOptions, count: number, network: HostNetwork, networkReason: string) {
    this.network = network;
    this.networkReason = networkReason;
    this.chance = new Random(options.seed);
    this.#log = options.log ?? (() => undefined);
    this.signal =
      options.signal === undefined
        ? this.#controller.signal
        : AbortSignal.any([this.#controller.signal, options.signal]);
    this.directory = mkdtempSync(path.join(os.tmpdir(), `${PREFIX}${ownTag()}-`));
    removeAfterDeath(this.directory);
    process.on('exit', this.#atExit);
    const logs = path.join(this.directory, 'logs');
    mkdirSync(logs);
    const secretFile = path.join(this.directory, 'secret');
    writeFileSync(secretFile, randomBytes(24).toString('base64url'), { mode: 0o600 });
    const names = Array.from({ length: count }, (_, index) => `n${index + 1}`);
    const places = network.places;
    const members = names.map((name, index) => `${name}=${places[index]?.advertised ?? ''}`).join(',');
    this.nodes = names.map((name, index) => {
      const place = places[index];
      if (place === undefined) throw new Error(`the network has no place for ${name}`);
      // One level down, so that a fault can mount a file system over the node's directory, and the
      // data contains nothing else.
      const dataDir = path.join(this.directory, name, 'data');
      mkdirSync(path.dirname(dataDir));
      const args = startArguments({ name, dataDir, http: place.http, members, secretFile });
      return new RealNode(
        {
          name,
          dataDir,
          http: place.http,
          logFile: path.join(logs, `${name}.log`),
          peerAddress: place.advertised,
          args: [...args, '--listen', place.listen, ...(options.args ?? [])],
          wrap: [...dieWithParent(), ...place.wrap],
        },
        () => this.nodes.filter((node) => node.name !== name),
        {
          started: (node) => network.started(node),
          ended: (node) => network.ended(node),
          endedByItself: (end) => {
            this.ownEnds.push(end);
            this.log(`${end.node} ended by itself: ${end.how}${end.expected ? ', as it should' : ''}`);
          },
        },
      );
    });
  }

  /** Starts every node that is down. Resolves when all serve. */
  async startAll(): Promise<void> {
    for (const node of this.nodes) if (!node.alive) node.start();
    await Promise.all(this.nodes.map(async (node) => await node.ready()));
  }

  async leader(): Promise<RealNode | null> {
    const views = await this.views();
    for (const { term, leader } of views) {
      if (leader === null) continue;
      const agreed = views.filter((view) => view.term === term && view.leader === leader);
      if (agreed.length > this.nodes.length / 2) return this.node(leader);
    }
    return null;
  }

  /** Waits for a leader. Rejects after a minute. */
  async agreedLeader(): Promise<RealNode> {
    return await until(async () => await this.leader(), {
      timeoutMs: LEADER_TIMEOUT_MS,
      what: 'a leader that a majority agrees on',
      pollMs: 50,
      explain: () => this.logTails(),
    });
  }

  /** State reported by every node that answers within a second. */
  async views(): Promise<View[]> {
    const awake = this.nodes.filter((node) => node.alive && !node.paused);
    const views = await Promise.all(awake.map(async (node) => await viewOf(node)));
    return views.filter((view) => view !== null);
  }

  node(name: string): RealNode {
    const found = this.nodes.find((node) => node.name === name);
    if (found === undefined) throw new Error(`no node named ${name}`);
    return found;
  }

  log(message: string): void {
    this.#log(message);
  }

  logTails(): string {
    return this.nodes.map((node) => node.logTail()).join('\n');
  }

  /** Aborts `signal`: the run is over. */
  abort(reason: Error): void {
    this.#controller.abort(reason);
  }

  /** Kills the nodes, and removes everything that the lab has made. */
  async dispose(): Promise<void> {
    if (this.#disposed) return;
    this.#disposed = true;
    this.abort(new Error('the lab is closed'));
    await Promise.all(this.nodes.map(async (node) => await node.kill('SIGKILL')));
    await this.network.close();
    this.#leave();
    process.off('exit', this.#atExit);
  }

  #leave(): void {
    for (const node of this.nodes) if (node.alive) process.kill(node.pid, 'SIGKILL');
    this.network.closeNow();
    removeDirectory(this.directory);
  }
}

async function viewOf(node: LabNode): Promise<View | null> {
  try {
    const answer = await callNode(node.url, { method: 'GET', path: '/v1/cluster', deadlineMs: VIEW_TIMEOUT_MS });
    return answer.type === 'answer' && answer.status === 200 ? (JSON.parse(answer.body.toString()) as View) : null;
  } catch {
    return null;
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
