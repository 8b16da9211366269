/** Reads a run whose timer is due, and finds out what may have happened to it before. */
import { Backoff } from '../../../../base/backoff.ts';
import { pause } from '../../../../base/environment.ts';
import { KvorumError } from '../../../../errors.ts';
import { floorOf } from '../../../read-floor.ts';
import { wakeChildren } from '../../children/run-children.ts';
import { catchUp } from '../../copies/catch-up.ts';
import { isWriteLost } from '../../copies/find-lost-writes.ts';
import { hasBegunEmpty } from '../../copies/marks.ts';
import { startForMessages } from '../../loops/idle-loops.ts';
import { NOW } from '../../requests/requests.ts';
import type { FinishedRun } from '../../stored/records.ts';
import { Journal } from '../../stored/journal.ts';
import { isUnbegun } from '../replay/flow-code.ts';
import { NO_DELIVERIES } from '../run-types.ts';
import type { Backlog, MessagesRead, ReadJournal, Resident, RunOwner } from '../run-types.ts';

export interface LoadedRun {
  readonly journal: Journal;
  /** Revision of the read, and `RunOwner.deliveredUntil` before it. */
  readonly revision: number;
  readonly deliveredUntil: RunOwner['deliveredUntil'];
  readonly messagesRead: MessagesRead;
  /** No step of the run can have begun before the read. */
  readonly isFirst: boolean;
  /** A restore without copies may have erased that a step has begun. */
  readonly mayLackSteps?: boolean;
  /** The run is older than this owner, or its start may be a repetition. */
  readonly mayBeRestored: boolean;
  /** End that the database or the journal has recorded for the run. */
  readonly recorded: FinishedRun | null;
  /** See lost-writes.ts. */
  readonly hasLostWrites?: boolean;
}

/** Resolves with null if the run does not exist, or the owner has to stop. Never rejects. */
export async function loadRun(owner: RunOwner, run: Resident): Promise<LoadedRun | null> {
  const { context, stopping } = owner;
  const { flow, id, wakeUps, requests } = run;
  const key = context.keys.run(flow.name, id);
  const backoff = new Backoff(context.environment);
  const trustedAfter = await owner.recover();
  // A run that has backed off or was held has entries, and a local read of it would be in vain.
  let mayBeNew = wakeUps.timers.has(context.keys.timer(NOW, flow.name, id, '')) && run.holds === 0 && !run.wasEvicted;
  while (!stopping.aborted) {
    try {
      const { count } = wakeUps;
      const { scans } = owner;
      const backlog = owner.takeBacklog(run);
      const mayBeLocal = mayBeNew && backlog === null;
      mayBeNew = false;
      const deliveredBefore = owner.deliveredUntil;
      const read = (): Promise<ReadJournal> => (mayBeLocal ? readNewRun(owner, key) : readJournal(owner, key, backlog));
      const { journal, revision } = await owner.load(run, read);
      if (backlog !== null && journal?.createRevision !== backlog.createRevision) continue;
      // A backlog or a local read may lack messages that have been delivered.
      const mayLackMessages = backlog !== null || (mayBeLocal && journal?.entries.size === 0);
      const deliveredUntil = mayLackMessages ? NO_DELIVERIES : deliveredBefore;
      const messagesRead = { revision: backlog?.revision ?? revision, scans: backlog?.scans ?? scans };
      if (requests.hasAny) await requests.read(journal, revision);
      if (journal !== null) {
        const found = await lookUp(owner, run, journal, trustedAfter);
        if (found === null) continue;
        const hasLostWrites = journal.writes.some(({ isLost }) => isLost);
        return { journal, revision, messagesRead, deliveredUntil, hasLostWrites, ...found };
      }
      if (flow.isLoop && (await startForMessages(context, { flow: flow.name, id }))) continue;
      // Otherwise a run of this id has started meanwhile.
      if ((await owner.removeTimers(run)) && count === wakeUps.count) return null;
    } catch (error) {
      // Other parts of the service report an outage of the database.
      const isExpected =
        stopping.aborted || KvorumError.is(error, 'ERR_SHARD_LOST') || context.database?.isUnavailable(error) === true;
      if (!isExpected) context.report(error, { part: `flow ${flow.name}`, key: id });
    }
    await pause(context.environment, backoff.next(), stopping);
  }
  return null;
}

/**
 * Reads a run that has probably just started, if possible without a round trip. A run without
 * entries has no wait and no child, so nothing is concluded from a key that the read lacks. Any
 * other result, also that the run does not exist, is read again linearizably.
 */
async function readNewRun(owner: RunOwner, key: string): Promise<ReadJournal> {
  const { client } = owner.context;
  const floor = floorOf(owner.shard);
  if (floor.options(client).minRevision !== undefined) {
    const read = await floor.read(client, (options) => Journal.read(client, key, undefined, options));
    if (read.journal?.entries.size === 0) return read;
  }
  return await readJournal(owner, key, null);
}

async function readJournal({ context, shard }: RunOwner, key: string, backlog: Backlog | null): Promise<ReadJournal> {
  const { client } = context;
  const read = await floorOf(shard).readLatest(() => Journal.read(client, key, backlog?.messages));
  // Before the function is called, so that it gets its results in their stored order.
  await read.journal?.readOutcomes(client);
  return read;
}

/** Resolves with null if the run has to be read again. */
async function lookUp(
  owner: RunOwner,
  { flow, id }: Resident,
  journal: Journal,
  trustedAfter: number,
): Promise<Pick<LoadedRun, 'isFirst' | 'mayLackSteps' | 'mayBeRestored' | 'recorded'> | null> {
  const { history, stopping } = owner;
  const name = { flow: flow.name, id };
  const isOwn = owner.isFirst({ flow, id, journal });
  const isFirst = isOwn || (journal.createRevision > trustedAfter && isUnbegun(journal));
  const mayBeRestored = !isOwn || journal.record.mayRepeat === true;
  const recorded = mayBeRestored && history !== null ? await history.endOf(name, journal, stopping) : null;
  // The comparison after a restore reads no tombstones. The row of another start proves no loss.
  const write = recorded?.row?.revision === journal.createRevision ? recorded.lastWrite : undefined;
  const isLost = write !== undefined && journal.end === null && (await isWriteLost(owner.context, journal, write));
  // A new cluster gives the same revisions again, for example to a start that the outbox repeats.
  // But a run that has begun is no new start: an old copy of the disks has brought it back.
  if (isLost && !(isUnbegun(journal) && (await hasBegunEmpty(owner)))) journal.setWrite({ ...write, isLost: true });
  if (recorded !== null) await wakeChildren(owner, journal);
  else if (history !== null && !(await catchUp(owner, history, name, journal, !isOwn))) return null;
  const isNew = recorded === null && history !== null && !flow.isLoop;
  const earlier = isNew ? await history.finishedIds.endOf(name, journal, stopping) : null;
  const mayBeErased = !isOwn && journal.createRevision <= trustedAfter;
  return {
    isFirst,
    mayLackSteps: mayBeErased && !(await hasBegunEmpty(owner)),
    mayBeRestored,
    recorded: recorded ?? earlier ?? journal.end,
  };
}
