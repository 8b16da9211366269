/**
 * Network with a namespace for each node, and the router of the benchmarks between them. The router
 * drops, delays and throttles the packets of each directed link. Clients stay in the namespace of
 * this process, whose links never have a fault. Its firewall and routes stay unchanged, except for
 * one device with its /24.
 *
 * Needs root. Namespaces and device end with their processes, so no run leaves any behind.
 */
import os from 'node:os';

import { Router } from '../../../../bench/hosts/router.ts';
import { Program } from '../../../../bench/program.ts';
import type { HostNetwork, Place } from '../../../../src/lab/network/host-network.ts';
import type { LabNode, LinkShape } from '../../../../src/lab/types.ts';
import { buildRouter, probeCompiler } from '../faults/compile.ts';
import { reasonWhyNot } from './command.ts';

/**
 * 198.18.0.0/15 is reserved for benchmarks (RFC 2544), so it does not collide with a real network.
 */
const RANGE = '198.18';
const HTTP_PORT = 7101;
const PEER_PORT = 7201;
const MTU = 1500;
/** At 20 kB/s, the queue of a link still holds five packets. */
const QUEUE_MS = 400;

let networks = 0;

/** Reason why namespaces do not work here; null if they do. Tries them. */
export async function probeNamespaces(): Promise<string | null> {
  if (process.platform !== 'linux') return `needs Linux, this is ${process.platform}`;
  if (process.getuid?.() !== 0) return 'needs root';
  return probeCompiler() ?? (await reasonWhyNot(async () => await (await createNamespaces(1)).close()));
}

export async function createNamespaces(count: number): Promise<HostNetwork> {
  const program = buildRouter();
  const subnet = freeSubnet();
  const ownDevice = `kvl${process.pid.toString(36)}.${networks++}`;
  const start = (command: string, args: string[]): Program =>
    new Program([command, ...args], `${program}.log`, { hasPipes: true }).start();
  const router = await Router.create(start, { program, hosts: count, subnet, mtu: MTU, ownDevice });
  const places = Array.from({ length: count }, (_, host): Place => {
    const [peer = '', http = ''] = [PEER_PORT, HTTP_PORT].map((port) => `${subnet}.${host + 1}:${port}`);
    // The workloads call without a token, and only this run can reach its namespaces.
    return { advertised: peer, listen: peer, http, wrap: [...router.wrap(host), 'env', 'KVORUM_HTTP_OPEN=true'] };
  });
  return new NamespaceNetwork(router, places);
}

/** Faults of one direction. A link that is unblocked has its shape again. */
interface LinkFaults {
  readonly isBlocked?: boolean;
  readonly shape?: LinkShape | null;
}

class NamespaceNetwork implements HostNetwork {
  readonly kind = 'namespaces';
  readonly places: readonly Place[];
  readonly #router: Router;
  readonly #faults = new Map<string, LinkFaults>();
  #nodes: readonly LabNode[] = [];

  constructor(router: Router, places: readonly Place[]) {
    this.#router = router;
    this.places = places;
  }

  attach(nodes: readonly LabNode[]): void {
    this.#nodes = nodes;
  }

  started(): void {
    // The namespace is independent of the processes in it.
  }

  ended(): void {
    // As above.
  }

  async block(from: LabNode, to: LabNode): Promise<void> {
    await this.#change(from, to, { isBlocked: true });
  }

  async unblock(from: LabNode, to: LabNode): Promise<void> {
    await this.#change(from, to, { isBlocked: false });
  }

  async shape(from: LabNode, to: LabNode, shape: LinkShape | null): Promise<void> {
    await this.#change(from, to, { shape });
  }

  async healAll(): Promise<void> {
    const healed = { isBlocked: false, shape: null };
    await Promise.all(this.#nodes.flatMap((from) => this.#nodes.map((to) => this.#change(from, to, healed))));
  }

  async close(): Promise<void> {
    await this.#router.close();
  }

  closeNow(): void {
    void this.#router.close();
  }

  async #change(from: LabNode, to: LabNode, change: LinkFaults): Promise<void> {
    const [source, target] = [this.#hostOf(from), this.#hostOf(to)];
    const link = `${source}>${target}`;
    const faults = { ...this.#faults.get(link), ...change };
    this.#faults.set(link, faults);
    const { bytesPerSecond = 0, ...shape } = faults.shape ?? {};
    const loss = faults.isBlocked === true ? 1 : shape.loss;
    this.#router.set(source, target, { ...shape, loss, mbit: (bytesPerSecond * 8) / 1e6, queueMs: QUEUE_MS });
    await this.#router.applied();
  }

  #hostOf(node: LabNode): number {
    const host = this.#nodes.indexOf(node);
    if (host < 0) throw new Error(`${node.name} is not on this network`);
    return host;
  }
}

function freeSubnet(): string {
  const addresses = Object.values(os.networkInterfaces()).flatMap((list) => (list ?? []).map(({ address }) => address));
  for (let tries = 0; tries < 256; tries++) {
    const subnet = `${RANGE}.${Math.trunc(Math.random() * 256)}`;
    if (!addresses.some((address) => address.startsWith(`${subnet}.`))) return subnet;
  }
  throw new Error(`every network of ${RANGE}.0.0/16 is in use`);
}
