/**
 * Clients of etcd's API: nested transactions, which write through the log or read on their node,
 * and leases with chosen ids, which are used again. `LogRules` checks the commands against a model.
 */
import { etcdCallsOf, type NestedTxn, type NestedTxnAnswer } from '../../../src/api/etcd-calls.ts';
import { isReadOnly } from '../../../src/kv/nested/check.ts';
import type { Random } from '../../../src/testing/random.ts';
import { comparable, runNaively } from '../../kv/nested/model.ts';
import { randomTxn } from '../../support/kv/steps.ts';
import type { LogRules } from '../log-rules.ts';
import { LeaseWatch } from './lease-watch.ts';
import { clockBounds, contradict, thinkMs, type Stage, type Workload } from './workload.ts';

/** The first two are one number for JavaScript. The last one is -1 for etcd. */
const IDS = ['9007199254740992', '9007199254740993', '18446744073709551615'];
const TTL_MS = 1000;
/** Transactions that a client sends at once. Many random ones are refused, or write nothing. */
const BURST = 6;

interface Answered {
  readonly txn: NestedTxn;
  readonly key: string;
  readonly answer: NestedTxnAnswer;
  /** Newest revision that any client knew before the call. */
  readonly floor: number;
}

export class NestedTransactions implements Workload {
  readonly #stage: Stage;
  readonly #random: Random;
  readonly #answers: Answered[] = [];
  #requests = 0;
  /** Id of the last grant, whose lease most likely exists. */
  #lease = IDS[0]!;

  constructor(stage: Stage, random: Random) {
    this.#stage = stage;
    this.#random = random;
  }

  async run(): Promise<void> {
    const { nested } = this.#stage.plan.coordination;
    await Promise.all(Array.from({ length: nested }, (_, i) => this.#client(`e${i + 1}`, this.#random.fork())));
  }

  async #client(name: string, rng: Random): Promise<void> {
    while (!this.#stage.stopped) {
      await this.#stage.asking.sleep(thinkMs(this.#stage, rng));
      if (this.#stage.stopped) return;
      const choice = rng.float();
      if (choice < 0.6) await Promise.all(Array.from({ length: BURST }, () => this.#transact(name, rng.fork())));
      else if (choice < 0.95) await this.#grantAgain(name, rng);
      else await this.#takeNextNumber(name, rng);
    }
  }

  async #transact(name: string, rng: Random): Promise<void> {
    const { asking } = this.#stage;
    const floor = asking.acknowledged;
    // Without open ranges, the keys of other workloads stay as they are.
    const txn = randomTxn(rng, { revision: floor, leases: [this.#lease], isReadOnly: rng.chance(0.2) }, false);
    const key = `${name} nested ${++this.#requests}`;
    for (let tries = 1; tries <= 3 && !this.#stage.stopped; tries++) {
      const node = rng.pick(asking.cluster.nodes);
      const timeoutMs = rng.pick([50, 300, 1000]);
      const { outcome, answer } = await asking.ask({ what: `${key} on ${node.name}`, node, timeoutMs }, (running) =>
        etcdCallsOf(running).nestedTxn(txn, { timeoutMs, once: { key } }),
      );
      if (answer !== null) this.#answers.push({ txn, key, answer, floor });
      if (outcome !== 'unknown') return;
    }
  }

  /** Sends both commands at once, so that an expiry of the earlier lease may follow them. */
  async #grantAgain(name: string, rng: Random): Promise<void> {
    const { asking } = this.#stage;
    const id = rng.pick(IDS);
    this.#lease = id;
    const node = rng.pick(asking.cluster.nodes);
    await asking.ask({ what: `${name} grants ${id} again on ${node.name}`, node, timeoutMs: 500 }, (running) =>
      Promise.allSettled([
        rng.chance(0.7) ? running.leases.revoke(id, { timeoutMs: 500 }) : running.leases.renew(id, { timeoutMs: 500 }),
        etcdCallsOf(running).leaseGrantAs({ id, ttlMs: TTL_MS }, { timeoutMs: 500 }),
      ]),
    );
  }

  /** Chooses an id that the cluster is about to give. */
  async #takeNextNumber(name: string, rng: Random): Promise<void> {
    const { asking } = this.#stage;
    const node = rng.pick(asking.cluster.nodes);
    const options = { ttlMs: TTL_MS, timeoutMs: 500 };
    await asking.ask({ what: `${name} takes a number on ${node.name}`, node, timeoutMs: 1500 }, async (running) => {
      const next = Number((await running.leases.grant(options)).id) + rng.between(1, 3);
      // A cluster of the first release does not protect its small numbers.
      if (next < 2 ** 32) return;
      await etcdCallsOf(running).leaseGrantAs({ id: String(next), ttlMs: TTL_MS }, options);
      await running.leases.grant(options);
    });
  }

  finish(): Promise<void> {
    return this.#stage.plan.coordination.nested === 0 ? Promise.resolve() : new LeaseWatch(this.#stage).finish();
  }

  check(rules: LogRules): void {
    for (const { txn, key, answer, floor } of this.#answers) {
      const told = JSON.stringify(comparable(answer));
      if (answer.revision < floor) contradict({ key, told }, `revision ${floor} was acknowledged before`);
      const results = (rules.executed.get(`key ${key}`) ?? []).map((index) => rules.steps[index]!.result);
      const world = { store: rules.store, revision: answer.revision, compactedRevision: 0, hasLease: () => false };
      const possible = isReadOnly(txn)
        ? [runNaively(txn, world)]
        : results.map((result) => ('type' in result && result.type === 'nestedTxn' ? comparable(result) : null));
      if (!possible.some((one) => JSON.stringify(one) === told)) contradict({ key, told }, possible);
    }
    const { fastest } = clockBounds(this.#stage.plan);
    for (const life of rules.reusableLives) {
      if (!life.expired) continue;
      const [renewed, ended] = [rules.steps[life.renewedAt.at(-1)!]!, rules.steps[life.endedAt!]!];
      if (ended.at < renewed.at + life.ttlMs / fastest) contradict(life, `it expired at ${ended.at}`);
    }
  }
}
