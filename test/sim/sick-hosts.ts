/** SickHosts makes hosts of a simulated cluster slow, in the ways of `npm run bench -- hosts`. */
import type { Random } from '../../src/testing/random.ts';
import type { SimNode } from '../../src/testing/sim-node.ts';
import type { VirtualTime } from '../../src/testing/virtual-time.ts';

export const SICKNESS_KINDS = ['disk', 'link', 'loss', 'starved'] as const;
export type SicknessKind = (typeof SICKNESS_KINDS)[number];

/** TCP sends a lost packet again after this time, and the frames behind it wait. */
const RESEND_MS = 200;
/** Time for which a starved process runs between its pauses. */
const RUN_MS = 20;

interface Sickness {
  readonly kind: SicknessKind;
  readonly scale: number;
}

export class SickHosts {
  readonly #random: Random;
  /** By the name of the node. */
  readonly #sick = new Map<string, Sickness>();

  constructor(random: Random) {
    this.#random = random;
  }

  /**
   * At scale 1, a write takes 400 ms, a round trip 300 ms, a tenth of the packets is lost, or the
   * process runs 5 % of the time. Returns the cure.
   */
  infect(time: VirtualTime, node: SimNode, kind: SicknessKind, scale = 1): () => void {
    const sickness = { kind, scale };
    this.#sick.set(node.name, sickness);
    node.clientDelayMs = () => this.#delayOf(node.name);
    const isSick = (): boolean => this.#sick.get(node.name) === sickness;
    const stop = (): void => {
      if (!isSick()) return;
      node.pause();
      time.schedule(400 * scale, () => {
        node.resume();
        time.schedule(RUN_MS, stop);
      });
    };
    if (kind === 'starved') stop();
    return () => void (isSick() && this.#sick.delete(node.name));
  }

  /** Returns the time that the sickness adds to a write. */
  writeMs(name: string): number {
    const sickness = this.#sick.get(name);
    return sickness?.kind === 'disk' ? 400 * sickness.scale : 0;
  }

  /** Returns the time that the sicknesses add to a frame between two addresses. */
  delayMs(from: string, to: string): number {
    return this.#sick.size === 0 ? 0 : this.#delayOf(from.split(':')[0]!) + this.#delayOf(to.split(':')[0]!);
  }

  #delayOf(name: string): number {
    const sickness = this.#sick.get(name);
    if (sickness?.kind === 'link') return 150 * sickness.scale;
    return sickness?.kind === 'loss' && this.#random.chance(0.1 * sickness.scale) ? RESEND_MS : 0;
  }
}
