/**
 * Hosts in network namespaces, with `router.c` between them. The network of the fault tests does
 * not serve here: its delays need netem, and its clients are exempt from all faults.
 */
import type { Dialogue, ProcessSandbox } from '../process-sandbox.ts';

export const MEMBERS: readonly number[] = [0, 1, 2];
/** Host of the load. */
export const CALLER = 3;
/** Host that asks the members for their state. Its links never have a fault. */
export const OBSERVER = 4;
const HOSTS = 5;

export interface Link {
  readonly roundTripMs: number;
  /** Share of the packets that each direction loses. */
  readonly loss?: number;
  /** Bandwidth of each direction. Default: unlimited. */
  readonly mbit?: number;
}

/** The addresses exist only within the namespaces, so runs side by side share them. */
export function addressOf(host: number): string {
  return `10.78.0.${host + 1}`;
}

export class Network {
  readonly #router: Dialogue;
  readonly #namespaces: readonly string[];

  private constructor(router: Dialogue, namespaces: readonly string[]) {
    this.#router = router;
    this.#namespaces = namespaces;
  }

  /** `program`: the compiled router. All links begin without a delay. */
  static async create(sandbox: ProcessSandbox, program: string): Promise<Network> {
    // A router that waits for a core would add to the delays.
    const router = sandbox.converse('nice', ['-n', '-15', program, String(HOSTS)]);
    const network = new Network(router, (await router.readLine()).split(' '));
    for (let host = 0; host < HOSTS; host++) {
      const steps = [
        'ip link set lo up',
        `ip addr add ${addressOf(host)}/24 dev tun0`,
        'ip link set tun0 mtu 9000 txqueuelen 5000 up',
      ];
      await sandbox.run(...network.on(host, ['sh', '-c', steps.join(' && ')]));
    }
    return network;
  }

  /** Returns the command that runs `words` on a host. No proxy is reachable from there. */
  on(host: number, words: readonly string[]): [command: string, args: string[]] {
    return ['nsenter', [`--net=${this.#namespaces[host]}`, 'env', 'NO_PROXY=*', 'no_proxy=*', ...words]];
  }

  setLink(a: number, b: number, { roundTripMs, loss = 0, mbit = 0 }: Link): void {
    this.#router.writeLine(`${a} ${b} ${roundTripMs / 2} ${loss} ${mbit}`);
    this.#router.writeLine(`${b} ${a} ${roundTripMs / 2} ${loss} ${mbit}`);
  }

  setLinksBetweenMembers(link: Link): void {
    for (const a of MEMBERS) for (const b of MEMBERS.slice(a + 1)) this.setLink(a, b, link);
  }

  /** Changes the links of a member to the other members and to the caller. */
  setLinksOf(member: number, link: Link): void {
    for (const other of [...MEMBERS, CALLER]) if (other !== member) this.setLink(member, other, link);
  }
}
