/** Hosts of the benchmark: three members, the load and an observer. */
import type { ProcessSandbox } from '../process-sandbox.ts';
import { Router } from './router.ts';

export const MEMBERS: readonly number[] = [0, 1, 2];
/** Host of the load. */
export const CALLER = 3;
/** Host that asks the members for their state. Its links never have a fault. */
export const OBSERVER = 4;
const HOSTS = 5;
const SUBNET = '10.78.0';

export interface Link {
  readonly roundTripMs: number;
  /** Share of the packets that each direction loses. */
  readonly loss?: number;
  /** Bandwidth of each direction. Default: unlimited. */
  readonly mbit?: number;
}

/** The addresses exist only within the namespaces, so runs side by side share them. */
export function addressOf(host: number): string {
  return `${SUBNET}.${host + 1}`;
}

export class Network {
  readonly #router: Router;

  private constructor(router: Router) {
    this.#router = router;
  }

  /** `program`: the compiled router. All links begin without a delay. */
  static async create(sandbox: ProcessSandbox, program: string): Promise<Network> {
    const options = { program, hosts: HOSTS, subnet: SUBNET, mtu: 9000 };
    return new Network(await Router.create((command, args) => sandbox.converse(command, args), options));
  }

  /** Returns the command that runs `words` on a host. */
  on(host: number, words: readonly string[]): [command: string, args: string[]] {
    const [command, ...args] = this.#router.wrap(host);
    return [command, [...args, ...words]];
  }

  setLink(a: number, b: number, { roundTripMs, loss, mbit }: Link): void {
    this.#router.set(a, b, { delayMs: roundTripMs / 2, loss, mbit });
    this.#router.set(b, a, { delayMs: roundTripMs / 2, loss, mbit });
  }

  setLinksBetweenMembers(link: Link): void {
    for (const a of MEMBERS) for (const b of MEMBERS.slice(a + 1)) this.setLink(a, b, link);
  }

  /** Changes the links of a member to the other members and to the caller. */
  setLinksOf(member: number, link: Link): void {
    for (const other of [...MEMBERS, CALLER]) if (other !== member) this.setLink(member, other, link);
  }
}
