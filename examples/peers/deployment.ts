/**
 * Deployment plays the platform: it starts instances with empty disks, waits for their readiness
 * probes, and stops or kills them. Like Kubernetes, it knows nothing about votes.
 */
import { spawn, type ChildProcess, type SpawnOptions } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { closeSync, openSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import path from 'node:path';
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';

import { connect, type Client } from '../../src/client/index.ts';

/** Ends a wait that would never end. */
const WAIT_MS = 300_000;

export interface Place {
  readonly host: string;
  readonly ports: readonly [service: number, peer: number, api: number];
}

export interface Network {
  /** Returns addresses that no instance has had. */
  place(): Promise<Place>;
  /** Takes the places of all instances after each change, and returns the value of `JOIN`. */
  publish(places: readonly Place[]): string;
}

export interface DeploymentOptions {
  /** Folder for the logs and the data. */
  readonly directory: string;
  readonly network: Network;
  /** Path of instance.ts, or of its build. The command `kvorum` comes from the same tree. */
  readonly program: string;
  readonly env?: NodeJS.ProcessEnv;
  readonly spawn?: (command: readonly string[], options: SpawnOptions) => ChildProcess;
}

export interface Pod extends Place {
  /** Name of its node; empty until the instance is ready. */
  name: string;
  /** It gets requests of customers. */
  isServing: boolean;
  readonly child: ChildProcess;
  readonly dataDir: string;
  /** Calls its node, and no other. */
  readonly client: Client;
}

export class Deployment {
  /** The oldest first. */
  readonly pods: Pod[] = [];
  readonly env: NodeJS.ProcessEnv;
  /** The release of new instances, and of commands. */
  program: string;
  readonly #options: DeploymentOptions;
  #join = '';
  #version = 1;
  #started = 0;

  constructor(options: DeploymentOptions) {
    this.#options = options;
    this.program = options.program;
    // The user's own settings must not lead this cluster to another one, or to its backups.
    const inherited = Object.entries(process.env).filter(([name]) => !/^KVORUM_|^BACKUP_TO$/.test(name));
    const secrets = { KVORUM_SECRET: randomUUID(), KVORUM_HTTP_TOKEN: randomUUID() };
    this.env = { ...Object.fromEntries(inherited), ...secrets, ...options.env };
  }

  get serving(): readonly Pod[] {
    return this.pods.filter(({ isServing }) => isServing);
  }

  /** Calls the newest instance, which is the last to be stopped. */
  get client(): Client {
    return this.serving.at(-1)!.client;
  }

  /** Starts instances, and resolves when they pass the liveness probe. */
  async start(count: number): Promise<void> {
    const places: Place[] = [];
    while (places.length < count) places.push(await this.#options.network.place());
    this.#join = this.#options.network.publish([...this.pods, ...places]);
    const added = places.map((place) => this.#launch(place));
    this.pods.push(...added);
    await Promise.all(added.map((pod) => probe(pod, '/livez')));
  }

  /** Runs `kvorum found`, which a new service needs once. */
  found(...backup: readonly string[]): Promise<string> {
    return this.kvorum('found', ...backup, '--join', this.#join);
  }

  /** Resolves when all instances serve. */
  async ready(): Promise<void> {
    const admit = async (pod: Pod): Promise<void> => {
      await probe(pod, '/readyz');
      pod.name = (await pod.client.cluster()).name;
      pod.isServing = true;
    };
    await Promise.all(this.pods.filter(({ isServing }) => !isServing).map(admit));
  }

  /** Starts further instances, or stops the oldest ones, all at once. */
  async scale(count: number): Promise<void> {
    if (count < this.pods.length) return await this.end(this.pods.slice(0, this.pods.length - count), 'SIGTERM');
    await this.start(count - this.pods.length);
    await this.ready();
  }

  /** Replaces all instances. Up to `maxSurge` new ones are ready before as many old ones stop. */
  async deploy(maxSurge = 1): Promise<void> {
    this.#version++;
    const count = this.pods.length;
    for (let left = count; left > 0; left -= maxSurge) {
      await this.scale(count + Math.min(left, maxSurge));
      await this.scale(count);
    }
  }

  /** Ends instances, and deletes their disks. Rejects if an orderly stop fails. */
  async end(pods: readonly Pod[], signal: 'SIGTERM' | 'SIGKILL'): Promise<void> {
    const endOne = async (pod: Pod): Promise<void> => {
      const { child, client, dataDir } = pod;
      pod.isServing = false;
      child.kill(signal);
      await until(`the end of ${dataDir}`, () => hasEnded(child));
      if (this.pods.includes(pod)) this.pods.splice(this.pods.indexOf(pod), 1);
      this.#join = this.#options.network.publish(this.pods);
      await client.close();
      await rm(dataDir, { recursive: true, force: true });
      if (signal === 'SIGTERM' && child.exitCode !== 0) throw new Error(`a stop has failed: see ${dataDir}.log`);
    };
    await Promise.all([...pods].map(endOne));
  }

  /** Runs a command, and resolves with its output. */
  async kvorum(...args: readonly string[]): Promise<string> {
    const { program } = this;
    const command = path.join(program, `../../../cmd/kvorum${path.extname(program)}`);
    const child = this.#spawn([command, ...args], { env: this.env, stdio: ['ignore', 'pipe', 'pipe'] });
    const [errors, output] = await Promise.all([text(child.stderr!), text(child.stdout!), once(child, 'exit')]);
    if (child.exitCode !== 0) throw new Error(`kvorum ${args.join(' ')} has failed:\n${errors}${output}`);
    return errors + output;
  }

  #launch(place: Place): Pod {
    const dataDir = path.join(this.#options.directory, `pod-${++this.#started}`);
    const [PORT, PEER_PORT, API_PORT] = place.ports.map(String);
    const addresses = { HOST: place.host, PORT, PEER_PORT, API_PORT, JOIN: this.#join };
    const env = {
      ...this.env,
      ...addresses,
      DATA_DIR: dataDir,
      VERSION: `v${this.#version}`,
      ZONE: 'abc'[this.#started % 3],
    };
    const log = openSync(`${dataDir}.log`, 'a');
    const child = this.#spawn([this.program], { env, stdio: ['ignore', log, log] });
    closeSync(log);
    const token = this.env['KVORUM_HTTP_TOKEN'];
    const client = connect(apiOf(place), { token, discover: false, timeout: '60s', closeTimeout: '100ms' });
    return { ...place, name: '', isServing: false, child, dataDir, client };
  }

  #spawn(args: readonly string[], options: SpawnOptions): ChildProcess {
    return this.#options.spawn?.([process.execPath, ...args], options) ?? spawn(process.execPath, args, options);
  }
}

export function apiOf({ host, ports }: Place): string {
  return `http://${host}:${ports[2]}`;
}

/** A network on one machine, without a DNS name: `JOIN` lists all instances. */
export function loopback(freePort: () => Promise<number>): Network {
  return {
    place: async () => ({ host: '127.0.0.1', ports: [await freePort(), await freePort(), await freePort()] }),
    publish: (places) => places.map(({ host, ports }) => `${host}:${ports[1]}`).join(),
  };
}

export async function until(what: string, holds: () => boolean | Promise<boolean>): Promise<void> {
  const deadline = performance.now() + WAIT_MS;
  while (!(await holds())) {
    if (performance.now() > deadline) throw new Error(`waited ${WAIT_MS / 1000} s for ${what}`);
    await sleep(200);
  }
}

function probe({ child, dataDir, host, ports }: Pod, target: string): Promise<void> {
  return until(`${target} of ${dataDir}`, async () => {
    if (hasEnded(child)) throw new Error(`an instance has ended: see ${dataDir}.log`);
    const request = { method: 'HEAD', signal: AbortSignal.timeout(5000) };
    return (await fetch(`http://${host}:${ports[0]}${target}`, request).catch(() => null))?.ok === true;
  });
}

function hasEnded({ exitCode, signalCode }: ChildProcess): boolean {
  return exitCode !== null || signalCode !== null;
}
