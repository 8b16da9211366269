/**
 * Runs an undo in three steps: it copies the past keys to disk, plans, and writes (ADR 0057).
 *
 * Its own writes can push the past out of the history. So the copy is complete before the first
 * write, and stays on disk until the last: a repetition reads the copy instead of the history.
 */
import { createHash } from 'node:crypto';
import { rmSync } from 'node:fs';
import path from 'node:path';

import { withOutcome } from '../../src/base/retry.ts';
import type { Client } from '../../src/client/index.ts';
import { KvorumError } from '../../src/errors.ts';
import type { KeyRange } from '../../src/kv/types.ts';
import { fromFile } from '../snapshot/snapshot-input.ts';
import { writeChanges } from './change-writer.ts';
import { keysAt, presentKeys, type KeyState, type StepProgress } from './key-states.ts';
import { readSnapshot } from './snapshot-states.ts';
import { Spool } from './spool.ts';
import { changesIn, planUndo, type Change, type Counts, type Plan } from './undo-plan.ts';

export type Past =
  | { readonly revision: number }
  | { readonly timeMs: number; readonly findRevision: () => Promise<number> }
  | { readonly snapshot: string; readonly address?: string; readonly sortedBytes?: number };

export interface UndoRequest {
  readonly client: Client;
  readonly clusterId: string;
  readonly range: KeyRange;
  readonly past: Past;
  readonly overwrite: boolean;
  /** Private folder for the copy and the plan. */
  readonly folder: string;
  /** Sees the plan before any write, and rejects to refuse it. `origin` names the past. */
  readonly confirm: (plan: Plan, origin: string) => Promise<void>;
  readonly progress: StepProgress;
}

/** Returns what has happened to the keys. It differs from the plan by the writes of others. */
export async function runUndo(request: UndoRequest): Promise<Counts> {
  const { client, range, folder, progress } = request;
  const copyFile = copyFileOf(request);
  const saved = copyFile === null ? null : Spool.open<KeyState>(copyFile);
  const past = saved ?? Spool.create<KeyState>(folder);
  let changes: Spool<Change> | undefined;
  try {
    const origin = saved === null ? await readPast(request, past) : `the copy of an interrupted undo, ${copyFile}`;
    const planned = (changes = Spool.create<Change>(folder));
    const plan = await planUndo(
      { past, present: presentKeys(client, range) },
      request.overwrite,
      (change) => planned.add(change),
      (keys) => progress('comparing', keys, null),
    );
    await request.confirm(plan, origin);
    if (copyFile !== null && saved === null && changesIn(plan.counts) > 0) past.saveAs(copyFile);
    const counts = await write(request, plan, planned, copyFile);
    if (copyFile !== null) rmSync(copyFile, { force: true });
    return counts;
  } finally {
    past.close();
    changes?.close();
  }
}

/** The same command finds the same file. A snapshot needs no copy: it can be read again. */
function copyFileOf({ folder, clusterId, range, past }: UndoRequest): string | null {
  if ('snapshot' in past) return null;
  const moment = 'revision' in past ? `revision-${past.revision}` : `time-${past.timeMs}`;
  const keys = createHash('sha256').update(JSON.stringify([range.start, range.end]));
  return path.join(folder, `${clusterId}-${moment}-${keys.digest('hex').slice(0, 16)}`);
}

/** Fills `copy`, and returns the name of its origin. */
async function readPast(request: UndoRequest, copy: Spool<KeyState>): Promise<string> {
  const { client, range, past, folder, progress } = request;
  const reading = (done: number, total: number): void => progress('reading', done, total);
  if ('snapshot' in past) {
    const { snapshot: file, address = file, sortedBytes } = past;
    const checking = (done: number, total: number): void => progress('checking', done, total);
    const {
      revision,
      clusterId,
      time,
      leadMs = 0,
    } = await fromFile(address, () =>
      readSnapshot({ file, range, folder, sortedBytes, checking, reading }, (state) => copy.add(state)),
    );
    const cluster = clusterId === request.clusterId ? '' : ` of another cluster, ${clusterId}`;
    return `the snapshot of ${new Date(time - leadMs).toISOString()} (revision ${revision}${cluster})`;
  }
  const revision = 'revision' in past ? past.revision : await past.findRevision();
  try {
    for await (const page of keysAt(client, range, revision, reading)) for (const state of page) copy.add(state);
  } catch (error) {
    if (!KvorumError.is(error, 'ERR_COMPACTED')) throw error;
    throw withOutcome(
      error,
      'none',
      '. Nothing was changed. Take the keys from a backup instead, with --snapshot FILE',
    );
  }
  return `revision ${revision}`;
}

async function write(
  { client, progress }: UndoRequest,
  plan: Plan,
  changes: Iterable<Change>,
  copyFile: string | null,
): Promise<Counts> {
  const counts = { ...plan.counts };
  const total = changesIn(counts);
  let done = 0;
  try {
    await writeChanges(client, changes, ({ verdict }, isWritten) => {
      if (!isWritten) {
        counts[verdict]--;
        counts.kept++;
      }
      progress('writing', ++done, total);
    });
  } catch (error) {
    if (!KvorumError.is(error)) throw error;
    const copy = copyFile === null ? '' : `. Until then, the past keys stay in ${copyFile}`;
    throw withOutcome(
      error,
      error.outcome,
      `. ${done} of ${total} keys are done: repeat the command to continue${copy}`,
    );
  }
  return counts;
}
