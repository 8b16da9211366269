/**
 * Rolling upgrade during the fault phase. Nodes that start before the planned moment support
 * feature level 2 only, like the first release; later ones support level 3. An operator tries to
 * finish the upgrade all the time. In the quiet phase the remaining nodes are upgraded one by one.
 */
import { decodeCommand, featureLevelOf } from '../../src/machine/command.ts';
import { FEATURE_LEVEL, FIRST_FEATURE_LEVEL } from '../../src/machine/feature-level.ts';
import type { NodePlatform } from '../../src/node/joined-node.ts';
import type { Entry } from '../../src/raft/types.ts';
import { Random } from '../../src/testing/random.ts';
import type { SimNode } from '../../src/testing/sim-node.ts';
import type { Asking } from './asking.ts';
import type { Plan } from './plan.ts';

const TRY_EVERY_MS = 700;
const TIMEOUT_MS = 2000;

export class Upgrade {
  readonly #plan: Plan;
  readonly #random: Random;
  /** Feature level that each node supports since its last start. */
  readonly #supported = new Map<SimNode, number>();
  #isQuiet = false;
  #isFinished = false;

  constructor(plan: Plan) {
    this.#plan = plan;
    this.#random = new Random(plan.seed + 0.125 * 2 ** 32);
  }

  /** Platform for a process that starts now. */
  platform(node: SimNode, platform: NodePlatform, now: number): NodePlatform {
    const { upgradeAtMs } = this.#plan;
    const isOld = upgradeAtMs !== null && now < upgradeAtMs && !this.#isQuiet;
    const featureLevel = isOld ? FIRST_FEATURE_LEVEL : FEATURE_LEVEL;
    this.#supported.set(node, featureLevel);
    return { ...platform, featureLevel };
  }

  /** Throws if the version that the node claims to have could not apply the entry. */
  applied(node: SimNode, { kind, data }: Entry): void {
    const supported = this.#supported.get(node) ?? FEATURE_LEVEL;
    if (supported === FEATURE_LEVEL || kind !== 'command') return;
    const { operation } = decodeCommand(data);
    const needed = operation.type === 'upgrade' ? operation.level : featureLevelOf(operation);
    if (needed <= supported) return;
    throw new Error(
      `${node.name} supports feature level ${supported} and applies ${operation.type} of level ${needed}`,
    );
  }

  /** Runs in the fault phase. */
  async run(asking: Asking, isOver: () => boolean): Promise<void> {
    const { upgradeAtMs } = this.#plan;
    if (upgradeAtMs === null) return;
    while (!isOver() && !this.#isFinished) {
      await asking.sleep(2 * this.#random.float() * TRY_EVERY_MS);
      await this.#try(asking, this.#random.pick(asking.cluster.nodes));
    }
    if (this.#isFinished) asking.marks.hit('an upgrade is finished in the fault phase');
  }

  /**
   * Runs in the quiet phase: restarts the remaining members one by one, and finishes the upgrade.
   */
  async finish(asking: Asking, isReady: (node: SimNode) => boolean): Promise<void> {
    if (this.#plan.upgradeAtMs === null) return;
    this.#isQuiet = true;
    while (!this.#isFinished) {
      // A node may still be starting with its older version.
      for (const node of asking.cluster.nodes) {
        if (node.state !== 'running' || this.#supported.get(node) === FEATURE_LEVEL) continue;
        asking.marks.hit('a node is upgraded in the quiet phase');
        await node.close();
        void node.start();
        // A member that was removed just before leaves the cluster at its start.
        while (asking.cluster.nodes.includes(node) && !isReady(node)) await asking.sleep(20);
      }
      await this.#try(asking, this.#random.pick(asking.cluster.nodes.filter(isReady)));
      await asking.sleep(TRY_EVERY_MS);
    }
  }

  async #try(asking: Asking, node: SimNode): Promise<void> {
    const { answer, error } = await asking.ask({ what: 'upgrade', node, timeoutMs: TIMEOUT_MS }, (running) =>
      running.members.upgrade({ timeoutMs: TIMEOUT_MS }),
    );
    if (error?.code === 'ERR_FEATURE_LEVEL') asking.marks.hit('an upgrade is refused');
    // While the members support only level 2, there is nothing else to finish.
    if (answer?.featureLevel === FEATURE_LEVEL) this.#isFinished = true;
  }
}
