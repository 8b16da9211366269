/**
 * Damage to the data of a stopped node. If only its state is damaged, the node must repair it
 * before it serves. Otherwise it must refuse to start with a code that gives the reason, or its
 * peers must refuse it, and its old data is then restored. At most a minority of the nodes is out
 * at a time.
 */
import { rmSync, truncateSync, writeFileSync } from 'node:fs';
import path from 'node:path';

import { until } from '../../../../src/lab/until.ts';
import type { Chance, Fault, Lab, LabNode, Nemesis } from '../../../../src/lab/types.ts';
import { expectEnds, mayLoseOne, outOf, shimOf, wellNodes, WITH_DAMAGED_STATE } from './equipment.ts';
import { asidePath, copyDirectory, emptyDirectory, filesOf, flipBit, liveLog, positionMidLog } from './files.ts';
import { metricOf } from './metric.ts';
import { startAgain, startAndSee, WrongUnderFault } from './starting.ts';

const SPARE_TIMEOUT_MS = 3000;
const REFUSAL_TIMEOUT_MS = 10_000;
const CORRUPT = 'ERR_CORRUPT';
const REPAIRS = 'kvorum_replica_repairs_total';
const REPLACED = 'ERR_MEMBER_REPLACED';

export interface Damage {
  /** Description for the report; null if there was nothing to damage. */
  readonly what: string | null;
  /** Error codes with which the node may stop itself. None: it must repair itself. */
  readonly codes: readonly string[];
}

const NOTHING: Damage = { what: null, codes: [] };

/** The lab has replaced the files, so the shim forgets which of them were synced. */
async function account(lab: Lab, node: LabNode): Promise<void> {
  (await shimOf(lab, node))?.forget();
}

/**
 * Whether all other nodes have the stopped node's entries, after a short wait. Then no entry
 * depends on its copy. So the lost data does no harm until the peers refuse the node, whichever
 * other faults happen.
 */
async function isSpare(lab: Lab, node: LabNode): Promise<boolean> {
  const others = lab.nodes.filter((other) => other !== node);
  const ends = async (): Promise<(number | null)[]> =>
    await Promise.all(others.map(async (other) => await metricOf(other, 'kvorum_raft_last_index')));
  const end = Math.max(...(await ends()).map((last) => last ?? 0));
  try {
    await until(async () => (await ends()).every((last) => last !== null && last >= end), {
      timeoutMs: SPARE_TIMEOUT_MS,
      what: `the others have all that ${node.name} had`,
    });
    return true;
  } catch {
    return false;
  }
}

/**
 * Stops the node, sets its data aside, damages it, starts the node, and waits until it is refused.
 * If the node serves instead, it is killed at once, and `heal` rejects.
 */
export async function damaged(lab: Lab, node: LabNode, damage: (node: LabNode) => Damage): Promise<Fault | null> {
  outOf(lab).add(node);
  const repairs = (await metricOf(node, REPAIRS)) ?? 0;
  await node.kill('SIGKILL');
  const aside = asidePath(node.dataDir, 'undamaged');
  copyDirectory(node.dataDir, aside);
  const { what, codes } = (await isSpare(lab, node)) ? damage(node) : NOTHING;
  await account(lab, node);
  if (what === null) {
    rmSync(aside, { recursive: true });
    outOf(lab).delete(node);
    await startAgain(node);
    return null;
  }
  if (codes.length === 0) {
    rmSync(aside, { recursive: true });
    return await repairing(lab, node, what, repairs);
  }
  expectEnds(node, codes);
  const start = await startAndSee(node, REFUSAL_TIMEOUT_MS);
  if (start.kind === 'ready') await node.kill('SIGKILL');
  lab.log(`${node.name}, ${what}: ${start.kind === 'ended' ? start.code : start.kind}`);
  return {
    what: `${node.name} ${what}`,
    targets: [node.name],
    heal: async () => {
      await node.kill('SIGKILL');
      copyDirectory(aside, node.dataDir);
      rmSync(aside, { recursive: true });
      await account(lab, node);
      expectEnds(node, []);
      outOf(lab).delete(node);
      await startAgain(node);
      if (start.kind === 'ready') throw new WrongUnderFault(`${node.name} served again, ${what}`);
      if (start.kind === 'ended' && !codes.includes(start.code)) {
        throw new WrongUnderFault(`${node.name}, ${what}, ended with ${start.code} where ${codes.join(' or ')} is due`);
      }
    },
  };
}

/** Starts a node with a damaged state. Other faults may delay its repair beyond `heal`. */
async function repairing(lab: Lab, node: LabNode, what: string, repairsBefore: number): Promise<Fault> {
  WITH_DAMAGED_STATE.add(node);
  const start = await startAndSee(node, REFUSAL_TIMEOUT_MS);
  lab.log(`${node.name}, ${what}: ${start.kind === 'ended' ? start.code : start.kind}`);
  return {
    what: `${node.name} ${what}`,
    targets: [node.name],
    heal: async () => {
      outOf(lab).delete(node);
      const last = await startAndSee(node, REFUSAL_TIMEOUT_MS);
      for (const each of [start, last]) {
        if (each.kind === 'ended') throw new WrongUnderFault(`${node.name}, ${what}, ended with ${each.code}`);
      }
      const repairs = last.kind === 'ready' ? await metricOf(node, REPAIRS) : null;
      if (repairs !== null && repairs <= repairsBefore) {
        throw new WrongUnderFault(`${node.name} served without a repair, ${what}`);
      }
    },
  };
}

/** Not the leader: no other node remembers the leader's own progress. */
async function followerOf(lab: Lab, preferred?: ReadonlySet<LabNode>): Promise<LabNode | null> {
  if (!mayLoseOne(lab)) return null;
  const leader = await lab.leader();
  if (leader === null) return null;
  const followers = wellNodes(lab).filter((node) => node !== leader);
  const best = followers.filter((node) => preferred?.has(node) === true);
  if (followers.length === 0) return null;
  return lab.chance.pick(best.length > 0 ? best : followers);
}

export function flipByteMidLog(chance: Chance): (node: LabNode) => Damage {
  return ({ dataDir }) => {
    const log = liveLog(dataDir);
    const position = log === null ? null : positionMidLog(log, chance);
    if (log === null || position === null) return NOTHING;
    flipBit(log.file, position, chance.between(0, 7));
    return { what: `with a flipped bit at ${position} of ${path.basename(log.file)}`, codes: [CORRUPT] };
  };
}

export function truncatedFile(chance: Chance): (node: LabNode) => Damage {
  return ({ dataDir }) => {
    const log = liveLog(dataDir);
    const kinds = ['manifest', 'current', ...(log !== null && log.batches.length >= 40 ? ['log', 'log'] : [])] as const;
    switch (chance.pick(kinds)) {
      case 'manifest': {
        const [file = ''] = filesOf(dataDir, /^MANIFEST-/);
        truncateSync(file, chance.between(0, 20));
        return { what: `with a truncated ${path.basename(file)}`, codes: [] };
      }
      case 'current':
        writeFileSync(path.join(dataDir, 'db/CURRENT'), '');
        return { what: 'with an empty CURRENT', codes: [] };
      default: {
        // The damage looks like a torn tail: only its peers know the node's last index.
        const { file = '', batches = [] } = log ?? {};
        const at = batches[chance.between(1, Math.trunc(batches.length / 2))]?.at ?? 0;
        truncateSync(file, at);
        return { what: `with ${path.basename(file)} cut to ${at} bytes`, codes: [CORRUPT, REPLACED] };
      }
    }
  };
}

export function wiped(node: LabNode): Damage {
  emptyDirectory(node.dataDir);
  // With the `--replace` of an earlier fault, it would rightly take its own place again.
  const at = node.args.indexOf('--replace');
  if (at >= 0) node.args = node.args.toSpliced(at, 2);
  return { what: 'wiped', codes: [node.args.includes('--join') ? 'ERR_MEMBER_EXISTS' : REPLACED] };
}

const always = async (): Promise<null> => await Promise.resolve(null);

export const corruptByte: Nemesis = {
  name: 'corrupt-byte',
  about: 'a bit is flipped in the middle of the log of a stopped node; it must refuse to start',
  probe: always,
  async inject(lab) {
    const node = await followerOf(lab);
    return node === null ? null : await damaged(lab, node, flipByteMidLog(lab.chance));
  },
};

export const truncated: Nemesis = {
  name: 'truncated-file',
  about:
    "LevelDB's manifest or CURRENT, or half of the last log file of a stopped node is cut off; it must repair its state, or be refused for its log",
  probe: always,
  async inject(lab) {
    const node = await followerOf(lab);
    return node === null ? null : await damaged(lab, node, truncatedFile(lab.chance));
  },
};

export const wipe: Nemesis = {
  name: 'wipe',
  about: 'the data directory of a node is emptied and it is started under its old name; its peers must refuse it',
  probe: always,
  async inject(lab) {
    const node = await followerOf(lab);
    return node === null ? null : await damaged(lab, node, wiped);
  },
};

const copies = new WeakMap<Lab, Set<LabNode>>();

/**
 * The first call only copies the data of a stopped node. Later calls replace the node's data by
 * that copy.
 */
export const oldCopy: Nemesis = {
  name: 'old-copy',
  about: 'the data of a node is replaced by an earlier copy; its peers must refuse the node',
  probe: always,
  async inject(lab) {
    let copied = copies.get(lab);
    if (copied === undefined) copies.set(lab, (copied = new Set()));
    const node = await followerOf(lab, copied);
    if (node === null) return null;
    const copy = asidePath(node.dataDir, 'earlier');
    if (!copied.has(node)) {
      // After two more starts the node has a higher boot epoch than any start from the copy.
      await node.kill('SIGKILL');
      copyDirectory(node.dataDir, copy);
      await startAgain(node);
      await node.kill('SIGKILL');
      await startAgain(node);
      copied.add(node);
      return { what: `${node.name} is copied`, targets: [node.name], heal: async () => await Promise.resolve() };
    }
    return await damaged(lab, node, () => {
      copied.delete(node);
      copyDirectory(copy, node.dataDir);
      rmSync(copy, { recursive: true });
      return { what: 'with an old copy of its data', codes: [REPLACED] };
    });
  },
};
