/**
 * Queue markers lead from the id of a run that waits in `oneAtATime` to its loop.
 *
 * Such a run is only a message to its loop, which is stored under the key of the queue, perhaps in
 * another cell. A look-up knows only the id of the run. So `add` also sends a marker to the run
 * itself. The marker is an early message, because every release relays, moves and deletes those.
 *
 * Only the message to the loop decides whether and when the run starts. A lost or obsolete marker
 * therefore never loses, repeats or reorders a run.
 */
import type { Client } from '../../../client/index.ts';
import type { ServiceKeys } from '../../keys.ts';
import type { RunName, RunRecord, StoredMessage } from './records.ts';
import { QUEUED_MESSAGE, type NextRun } from './loop-messages.ts';

/** Data of `QUEUED_MESSAGE`. */
export interface QueueMarker {
  readonly loop: RunName;
  readonly input?: unknown;
  /** The marker lacks the input, so a look-up reads it from the message to the loop. */
  readonly hasLargeInput?: true;
  /** The run has ended before its turn, so the loop must not start it. */
  readonly isCancelled?: true;
}

export interface StoredMarker extends QueueMarker {
  readonly key: string;
  readonly expires: number | undefined;
}

/** Client of a cell, and the keys of the service. */
export interface ServiceCell {
  readonly client: Client;
  readonly keys: ServiceKeys;
}

/** Beginning of the stored text of a marker. Not every value among the messages is JSON. */
const MARKER_TEXT = `{"message":"${QUEUED_MESSAGE}",`;
const PAGE = 1000;
/** Number of a loop's keys that a look-up reads. A longer queue is assumed to have the run. */
const LOOP_KEYS = 100;

/** Returns null for any other message. */
export function markerOf({ message, data }: StoredMessage): QueueMarker | null {
  return message === QUEUED_MESSAGE ? (data as QueueMarker) : null;
}

/** Returns the markers of a run, the oldest first. A repeated `add` may leave a further marker. */
export async function readMarkers(
  { client, keys }: ServiceCell,
  { flow, id }: RunName,
  signal?: AbortSignal,
): Promise<readonly StoredMarker[]> {
  const range = { prefix: `${keys.run(flow, id)}m/`, limit: PAGE, signal };
  const markers: (StoredMarker & { readonly revision: number })[] = [];
  let cursor: string | null = null;
  do {
    const page = await client.list({ ...range, ...(cursor !== null && { cursor }) });
    for (const { key, value, createRevision: revision } of page.entries) {
      if (!value.startsWith(MARKER_TEXT)) continue;
      const message = JSON.parse(value) as StoredMessage;
      markers.push({ ...markerOf(message)!, key, expires: message.expires, revision });
    }
    cursor = page.nextCursor;
  } while (cursor !== null);
  return markers.toSorted((a, b) => a.revision - b.revision);
}

/**
 * Whether a loop may still start the run with this id. Otherwise its marker is obsolete: the loop
 * was cancelled or has run out of work, or it ignores the id as a repetition. `cell`: of the loop.
 */
export async function mayStart({ client, keys }: ServiceCell, loop: RunName, id: string): Promise<boolean> {
  const key = keys.run(loop.flow, loop.id);
  const { entries, nextCursor } = await client.list({ prefix: key, limit: LOOP_KEYS });
  const [first] = entries;
  if (first === undefined) return false;
  // A cancel of the loop has dropped the run, unless a message or the current round names it.
  if (nextCursor === null && !entries.some(({ value }) => value.includes(fieldOf(id)))) return false;
  // A message may wait for a loop that has no record yet.
  const recent = first.key === key ? (JSON.parse(first.value) as RunRecord).input : null;
  if (Array.isArray(recent) && recent.includes(id)) return false;
  const kept = await client.get(keys.keptIds(loop.flow, loop.id));
  return !(JSON.parse(kept?.value ?? '[]') as string[]).includes(id);
}

/**
 * Reads the whole queue, and returns what the loop will start under this id. A marker can have
 * another input, if the id was added more than once.
 */
export async function readQueued({ client, keys }: ServiceCell, loop: RunName, id: string): Promise<NextRun | null> {
  let first: { readonly next: NextRun; readonly revision: number } | null = null;
  for await (const { value, createRevision } of client.entries({ prefix: keys.run(loop.flow, loop.id) })) {
    const found = nextRunOf(value, id);
    if (found === null) continue;
    const revision = found.isCurrent ? 0 : createRevision;
    if (revision < (first?.revision ?? Infinity)) first = { next: found.next, revision };
  }
  return first?.next ?? null;
}

/** Returns the run of this id in a value of a loop; null if the value has no such run. */
export function nextRunOf(value: string, id: string): { readonly next: NextRun; readonly isCurrent: boolean } | null {
  if (!value.includes(fieldOf(id))) return null;
  // The current round has its message as the result of a wait.
  const { data, result } = JSON.parse(value) as { data?: NextRun; result?: { data?: NextRun } };
  const next = data ?? result?.data;
  return next?.id === id ? { next, isCurrent: data === undefined } : null;
}

function fieldOf(id: string): string {
  return `"id":${JSON.stringify(id)}`;
}
