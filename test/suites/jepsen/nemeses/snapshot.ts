/**
 * Keeps a follower away until the log that it needs is compacted, so that it needs a snapshot. In
 * half of the cases the follower is killed during the transfer.
 */
import { setTimeout as delay } from 'node:timers/promises';

import { callNode } from '../http-client.ts';
import type { Fault, Lab, LabNode, Nemesis } from '../../../../src/lab/types.ts';
import { between, cut, others } from '../../../../src/lab/faults/cut.ts';
import { startAgain } from './processes.ts';

/** A few keys of its own, so that the log grows while the store stays small. */
export const FILLER_PREFIX = 'filler/';
const FILLER_KEYS = 40;
const FILLER_BYTES = 16 * 1024;
/** Maximum number of writes to exceed the log that is kept (LOG_KEEP_BYTES). */
const MAX_WRITES = 4000;
const WIDTH = 8;
const DEADLINE_MS = 3000;

/**
 * `--log-keep-bytes` of the lab's nodes. Small, so that a follower needs a snapshot after a short
 * absence.
 */
export const LOG_KEEP_BYTES = 256 * 1024;

export const snapshot: Nemesis = {
  name: 'snapshot',
  about:
    'a follower is away until the log it needs is compacted; it returns by snapshot, and is sometimes killed during the transfer',
  probe: async () => await Promise.resolve(null),
  inject: async (lab) => {
    const leader = await lab.leader();
    const followers = others(lab, ...(leader === null ? [] : [leader])).filter((node) => node.alive && !node.paused);
    const [isKilled, killedAgain, killAfterMs] = [
      lab.chance.chance(0.5),
      lab.chance.chance(0.5),
      lab.chance.between(0, 800),
    ];
    if (leader === null || followers.length === 0) return null;
    const away = lab.chance.pick(followers);
    const lastIndex = await metric(away, 'kvorum_raft_last_index');
    if (lastIndex === null) return null;
    const link: Fault | null = isKilled ? null : await cut(lab, between([away], others(lab, away)), '');
    if (isKilled) await away.kill();
    const stop = new AbortController();
    const filling = fill(lab, away, lastIndex, AbortSignal.any([stop.signal, lab.signal]));
    return {
      what: `${away.name} ${isKilled ? 'killed' : 'cut off'} until its log is compacted`,
      targets: [away.name],
      heal: async () => {
        stop.abort();
        const compacted = await filling;
        lab.log(
          `${away.name} ${compacted ? 'needs a snapshot' : 'does not need a snapshot: compaction did not get there'}`,
        );
        await link?.heal();
        if (isKilled && !away.alive) away.start();
        if (!killedAgain) {
          await startAgain([away]);
          return;
        }
        await delay(killAfterMs);
        await away.kill();
        await startAgain([away]);
      },
    };
  },
};

/**
 * Writes until every possible leader has compacted its log beyond `lastIndex`. Returns false if
 * that takes too long.
 */
async function fill(lab: Lab, away: LabNode, lastIndex: number, signal: AbortSignal): Promise<boolean> {
  const value = 'x'.repeat(FILLER_BYTES);
  let next = 0;
  let compacted = false;
  const writer = async (): Promise<void> => {
    while (next < MAX_WRITES && !signal.aborted && !compacted) {
      const number = next++;
      const target = lab.nodes[number % lab.nodes.length];
      if (target === undefined || target === away || !target.alive || target.paused) {
        await delay(5);
        continue;
      }
      const path = `/v1/kv/${FILLER_PREFIX}${number % FILLER_KEYS}?timeout=2s`;
      const answer = await callNode(target.url, { method: 'PUT', path, body: value, deadlineMs: DEADLINE_MS, signal });
      // A node that is down refuses the connection at once.
      if (answer.type !== 'answer' || answer.status !== 200) await delay(50);
      if (number % 64 === 63) compacted = await allBeyond(lab, away, lastIndex);
    }
  };
  await Promise.all(Array.from({ length: WIDTH }, writer));
  return compacted;
}

async function allBeyond(lab: Lab, away: LabNode, lastIndex: number): Promise<boolean> {
  const rest = others(lab, away).filter((node) => node.alive && !node.paused);
  const firsts = await Promise.all(rest.map(async (node) => await metric(node, 'kvorum_raft_first_index')));
  return firsts.every((first) => first !== null && first > lastIndex + 1);
}

/** Metric of the node's only group; null if the node does not answer. */
async function metric(node: LabNode, name: string): Promise<number | null> {
  const answer = await callNode(node.url, { method: 'GET', path: '/metrics', deadlineMs: DEADLINE_MS });
  if (answer.type !== 'answer' || answer.status !== 200) return null;
  const line = answer.body
    .toString()
    .split('\n')
    .find((candidate) => candidate.startsWith(`${name} `) || candidate.startsWith(`${name}{`));
  return line === undefined ? null : Number(line.slice(line.lastIndexOf(' ') + 1));
}
