/**
 * Each accepted message is read by its run, stands in the record of the run, or is reported.
 *
 * A message may arrive between the last read of a run and its last commit. So that commit deletes
 * only the messages that the run knows. Any other message stays with its timer, which makes the
 * owner report and delete it: see `removeTimers`.
 */
import { Backoff } from '../../../../base/backoff.ts';
import { pause } from '../../../../base/environment.ts';
import { isTransient } from '../../../../base/retry.ts';
import { del, delRange, type Operation } from '../../../../client/index.ts';
import { KvorumError } from '../../../../errors.ts';
import { endOf } from '../../../keys.ts';
import { isLoopMessage } from '../../stored/loop-messages.ts';
import type { StoredMessage } from '../../stored/records.ts';
import type { Journal, Message } from '../../stored/journal.ts';
import type { RunOwner } from '../run-types.ts';
import type { MessageReader } from '../waits/message-reader.ts';

/** Number of messages that one commit deletes. The last commit also has timers and labels. */
export const MAX_DELETED = 25;
/** Numbers of taken and of unread messages in `FinishedRun.messageIds`. Together about 6 KiB. */
const MAX_TAKEN_IDS = 200;
const MAX_UNREAD_IDS = 50;
/** Number of names in a report. */
const MAX_NAMES = 5;

/** Reads the messages that have come meanwhile. Resolves with false if the shard was lost. */
export async function readLastMessages({ context, shard }: RunOwner, reader: MessageReader): Promise<boolean> {
  const backoff = new Backoff(context.environment);
  while (!shard.signal.aborted) {
    try {
      await reader.readAll();
      return true;
    } catch (error) {
      const isExpected = shard.signal.aborted || (KvorumError.is(error) && isTransient(error));
      if (!isExpected) context.report(error, { part: `shard ${shard.number}: messages` });
    }
    await pause(context.environment, backoff.next(), shard.signal);
  }
  return false;
}

/** See `FinishedRun.messageIds`. */
export function knownMessageIds({ takenIds, messages }: Journal): readonly string[] {
  return [...[...takenIds].slice(-MAX_TAKEN_IDS), ...messages.slice(0, MAX_UNREAD_IDS).map(({ id }) => id)];
}

/** Messages that the flow has not read, without those that the kit has sent. */
export function unreadMessages({ messages }: Journal): readonly Message[] {
  return messages.filter(({ message }) => !isLoopMessage(message));
}

export function unreadError(messages: readonly StoredMessage[], isInDoubt: boolean): KvorumError {
  const count = messages.length;
  const names = [...new Set(messages.map(({ message }) => message))];
  const shown = [...names.slice(0, MAX_NAMES), ...(names.length > MAX_NAMES ? ['…'] : [])].join(', ');
  const what = count === 1 ? `its message ${shown}` : `${count} of its messages: ${shown}`;
  return new KvorumError(
    'ERR_RUN_FINISHED',
    `the run has ended${isInDoubt ? ', perhaps' : ''} without reading ${what}`,
    {
      details: { unread: count },
    },
  );
}

/**
 * Returns the operations of the last commit that delete a run and the messages that it knows. If
 * these are too many, it deletes some at once. Resolves with null if the shard was lost.
 */
export async function deletionOfRun(owner: RunOwner, journal: Journal): Promise<readonly Operation[] | null> {
  const { key } = journal;
  const messages = journal.messageKeys.map((each) => del(each));
  while (messages.length > MAX_DELETED) {
    if (!(await owner.write(messages.splice(-MAX_DELETED), () => true))) return null;
  }
  // `,` follows the `+` of BARRIER_PART, and `0` follows `/`.
  return [delRange(key, `${key}m/,`), ...messages, delRange(`${key}m0`, endOf(key))];
}
