/** Leaders that are deposed while they are paused, and continue in the belief that they lead. */
import { setTimeout as delay } from 'node:timers/promises';

import type { Nemesis } from '../../../../src/lab/types.ts';
import { Repeated } from '../../../../src/lab/faults/repeated.ts';
import { leaderOrAny } from '../choices.ts';

export const stutter: Nemesis = {
  name: 'stutter',
  about: 'the current leader is paused for about an election time-out, repeatedly',
  probe: async () => await Promise.resolve(null),
  inject: async (lab) => {
    const betweenMs = lab.chance.between(200, 1000);
    const shortestMs = lab.chance.pick([50, 500, 1200]);
    let pauses = 0;
    const repeated = new Repeated(betweenMs, async () => {
      const leader = await leaderOrAny(lab);
      if (!leader.alive || leader.paused) return;
      leader.pause();
      pauses++;
      try {
        await delay(lab.chance.between(shortestMs, 2 * shortestMs));
      } finally {
        leader.resume();
      }
    });
    return {
      what: `the leader paused for ${shortestMs} to ${2 * shortestMs} ms, ${betweenMs} ms between`,
      heal: async () => {
        await repeated.stop();
        lab.log(`leaders were paused ${pauses} times`);
      },
    };
  },
};
