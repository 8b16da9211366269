/**
 * Router gives each host a network namespace, and has `router.c` carry the packets between them.
 * The benchmarks and the fault tests both use it. Needs root. Nothing outlives the process of the
 * router and the processes on its hosts.
 */
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import type { Program } from '../program.ts';

/** One direction between two hosts. Without options it is as fast as the machine. */
export interface Direction {
  readonly delayMs?: number | undefined;
  /** Largest deviation from the delay. Packets keep their order. */
  readonly jitterMs?: number | undefined;
  /** Share of the packets that are lost. */
  readonly loss?: number | undefined;
  readonly mbit?: number | undefined;
  /** Longest wait of a packet for the bandwidth. */
  readonly queueMs?: number | undefined;
}

export interface RouterOptions {
  /** The compiled `router.c`. */
  readonly program: string;
  readonly hosts: number;
  /** First three numbers of the addresses. Host 0 gets the address that ends in 1. */
  readonly subnet: string;
  readonly mtu: number;
  /** Name of a new device, with which the namespace of this process becomes one more host. */
  readonly ownDevice?: string;
}

export class Router {
  readonly #process: Program;
  readonly #namespaces: readonly string[];

  private constructor(process: Program, namespaces: readonly string[]) {
    this.#process = process;
    this.#namespaces = namespaces;
  }

  /** `start` starts a program with pipes. */
  static async create(start: (command: string, args: string[]) => Program, options: RouterOptions): Promise<Router> {
    const { program, hosts, subnet, mtu, ownDevice } = options;
    // A router that waits for a core would add to the delays.
    const process = start('nice', [
      '-n',
      '-15',
      program,
      String(hosts),
      ...(ownDevice === undefined ? [] : [ownDevice]),
    ]);
    const router = new Router(process, (await process.ready()).split(' '));
    try {
      for (const [host, namespace] of router.#namespaces.entries()) {
        const device = host < hosts ? 'tun0' : ownDevice;
        const steps = [
          ...(host < hosts ? ['ip link set lo up'] : []),
          `ip addr add ${subnet}.${host + 1}/24 dev ${device}`,
          `ip link set ${device} mtu ${mtu} txqueuelen 5000 up`,
        ];
        await promisify(execFile)('nsenter', [`--net=${namespace}`, 'sh', '-c', steps.join(' && ')]);
      }
    } catch (error) {
      await router.close();
      throw error;
    }
    return router;
  }

  /** Returns the command prefix that runs a program on a host. No proxy is reachable from there. */
  wrap(host: number): [string, ...string[]] {
    return ['nsenter', `--net=${this.#namespaces[host]}`, 'env', 'NO_PROXY=*', 'no_proxy=*'];
  }

  set(from: number, to: number, { delayMs = 0, jitterMs = 0, loss = 0, mbit = 0, queueMs = 50 }: Direction): void {
    this.#process.writeLine([from, to, delayMs, jitterMs, loss, mbit, queueMs].join(' '));
  }

  /** Resolves when all earlier calls of `set` are in force. */
  async applied(): Promise<void> {
    this.#process.writeLine('');
    await this.#process.readLine();
  }

  async close(): Promise<void> {
    await this.#process.kill();
  }
}
