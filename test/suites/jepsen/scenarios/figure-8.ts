import type { LabNode } from '../../../../src/lab/types.ts';
import { between } from '../../../../src/lab/faults/cut.ts';
import type { Scenario } from './scenario.ts';
import { everywhere } from './scenario.ts';

const ROUNDS = 6;
/**
 * Further rounds are played until S5 has won once. The kernel may deliver the entry of the killed
 * S5 when its links return, and then any node can win.
 */
const MAX_ROUNDS = 20;

/**
 * Figure 8 of the Raft paper, as far as it can be forced from outside: an entry of an old term is
 * on a majority, and is still overwritten. The exact states depend on timing, so the scenario runs
 * several times. The checks cover the results of the clients.
 */
export const figure8: Scenario = {
  number: 8,
  name: 'figure-8',
  about:
    'leaders crash repeatedly with entries on some nodes only, until old entries are on a majority: no acknowledged entry is overwritten',
  nodes: 5,
  probe: everywhere,
  async run(stage) {
    const { recorder, chance, lab } = stage;
    stage.startLoad({ rate: 60, clients: 5 });
    let overwritten = 0;
    for (let round = 1; round <= (overwritten > 0 ? ROUNDS : MAX_ROUNDS); round++) {
      const key = `figure-8/${round}`;
      const open: Promise<unknown>[] = [];
      const put = (node: LabNode, value: string): void => void open.push(recorder.put(node, key, value));

      // (a) S1 leads, and its entry reaches one follower only.
      const s1 = await stage.leader();
      const s2 = chance.pick(stage.followers(s1));
      const rest = lab.nodes.filter((node) => node !== s1 && node !== s2);
      await stage.blockAll(between([s1, s2], rest));
      put(s1, `of ${s1.name}`);
      // (b) S5 is elected by the others, and appends an entry at the same index, which it does not
      // replicate.
      const s5 = await stage.leaderOtherThan(s1);
      await stage.isolate(s5);
      put(s5, `of ${s5.name}`);
      const logs = async (nodes: readonly LabNode[]): Promise<number> => {
        const ends = await Promise.all(nodes.map(async (node) => await stage.metric(node, 'kvorum_raft_last_index')));
        return Math.max(...ends.map((end) => end ?? 0));
      };
      // S5 believes for an election time-out that it leads. By then all messages under way have
      // arrived.
      const without = rest.filter((node) => node !== s5);
      await stage.pause(100);
      const others = await logs(without);
      const hasMore = await stage.comes(async () => (await logs([s5])) > others, 1500);
      await s5.kill('SIGKILL');
      let before = s1;
      if (round % 2 === 0) {
        // (c) S1 or S2 is elected again, and continues to replicate its entries. It crashes in the
        // middle of that.
        await stage.heal();
        const again = await stage.leaderOtherThan(s5);
        before = again;
        put(again, `again of ${again.name}`);
        await stage.pause(chance.between(0, 150));
        await again.kill('SIGKILL');
        s5.start();
      } else {
        // S5 is back, with the nodes that have neither entry. Only S5 can win, and it overwrites
        // the entries of S1 and S2.
        for (const node of without) {
          await lab.network.unblock(node, s5);
          await lab.network.unblock(s5, node);
        }
        s5.start();
      }
      // (d)
      const last = await stage.leaderOtherThan(before);
      put(last, `last of ${last.name}`);
      if (last === s5) overwritten++;
      await stage.pause(chance.between(0, 150));
      await last.kill('SIGKILL');
      await stage.heal();
      await lab.startAll();
      await stage.whole();
      await Promise.all(open);
      const values = await Promise.all(lab.nodes.map(async (node) => await recorder.get(node, key)));
      const seen = new Set(values.map((read) => (read === 'unanswered' ? read : String(read.value))));
      stage.say(
        `round ${round}: ${s1.name} and ${s2.name} had an entry, then ${s5.name} ${hasMore ? 'alone had one' : 'had none'}, ` +
          `then ${before === s1 ? 'nobody' : before.name} led, then ${last.name}; in the end: ${[...seen].join(', ')}`,
      );
      stage.must(seen.size === 1, `all nodes answer the same for ${key}`);
    }
    stage.needs(overwritten > 0, 'the one with an entry of its own came back as leader');
    stage.say(`${overwritten} times the one with the entry of its own came back as leader`);
  },
};
