/**
 * Runs an import in three steps: it checks the file, compares it with the cluster, and writes the
 * differences. Each write is on condition that its key is still as compared.
 */
import { createReadStream } from 'node:fs';

import { MAX_TXN_OPERATIONS } from '../../src/api/limits.ts';
import { withOutcome } from '../../src/base/retry.ts';
import { bytes, get, modRevision, put, type Client } from '../../src/client/index.ts';
import { KvorumError, messageOf } from '../../src/errors.ts';
import { keyToBytes } from '../../src/kv/keys.ts';
import type { ByteKey } from '../../src/kv/types.ts';
import { UsageError } from '../exit.ts';
import { showKey } from '../output/undo-output.ts';
import { writeChanges } from '../undo/change-writer.ts';
import { stateOf, type KeyState, type StepProgress } from '../undo/key-states.ts';
import { DEFAULT_TYPE, isOwnedKey, writableType, type Change } from '../undo/undo-plan.ts';
import { FILE_LIMITS, MAX_FILE_BYTES, parseKeyFile, type FileKey, type KeyFile } from './key-file.ts';

/** `skipped`: keys of leases, the kit or the cluster. `kept`: others wrote them meanwhile. */
export type ImportCounts = Record<'created' | 'replaced' | 'unchanged' | 'skipped' | 'kept', number>;

export interface ImportPlan {
  readonly counts: Readonly<ImportCounts>;
  readonly changes: readonly Change[];
}

/** `file`: a path, or `-`. Rejects with ERR_INVALID_ARGUMENT. */
export async function readKeyFile(file: string): Promise<KeyFile> {
  try {
    const chunks: Buffer[] = [];
    let size = 0;
    for await (const chunk of (file === '-' ? process.stdin : createReadStream(file)) as AsyncIterable<Buffer>) {
      size += chunk.length;
      if (size > MAX_FILE_BYTES) throw new Error(`is too large: the limit is ${FILE_LIMITS}`);
      chunks.push(chunk);
    }
    return parseKeyFile(Buffer.concat(chunks.splice(0)));
  } catch (cause) {
    const message = `${file === '-' ? 'standard input' : file}: ${messageOf(cause)}. Nothing was written`;
    throw new KvorumError('ERR_INVALID_ARGUMENT', message, { cause });
  }
}

/** Compares the keys of the file that begin with `prefix`, which `to` replaces. */
export async function planImport(
  client: Client,
  file: KeyFile,
  { prefix, to }: { readonly prefix: ByteKey; readonly to: ByteKey },
  progress: StepProgress,
): Promise<ImportPlan> {
  const chosen = file.keys.filter(({ key }) => key.startsWith(prefix));
  if (prefix !== '' && chosen.length === 0) {
    throw new KvorumError('ERR_KEY_NOT_FOUND', `no key of the file begins with ${showKey(prefix)}: check --prefix`);
  }
  const wanted = chosen.flatMap((each) => {
    const key = to + each.key.slice(prefix.length);
    // Consul has an empty key for a folder. Without the prefix, that folder is the root.
    if (key === '' && each.value !== '') throw new UsageError(`--to would give ${showKey(prefix)} an empty name`);
    return key === '' || each.isLeased || isOwnedKey(each.key) || isOwnedKey(key) ? [] : [{ ...each, key }];
  });
  const counts = { created: 0, replaced: 0, unchanged: 0, skipped: chosen.length - wanted.length, kept: 0 };
  const changes: Change[] = [];
  for (let done = 0; done < wanted.length; done += MAX_TXN_OPERATIONS) {
    const batch = wanted.slice(done, done + MAX_TXN_OPERATIONS);
    for (const [at, present] of (await readPresent(client, batch)).entries()) {
      const { key, value, contentType } = batch[at]!;
      const presentType = present === null ? DEFAULT_TYPE : writableType(present);
      const next = { value, contentType: contentType ?? presentType };
      if (present?.isLeased === true) counts.skipped++;
      else if (present?.value === value && presentType === next.contentType) counts.unchanged++;
      else {
        const change: Change = {
          verdict: present ? 'replaced' : 'restored',
          key,
          modRevision: present?.modRevision ?? 0,
          put: next,
        };
        counts[kindOf(change)]++;
        changes.push(change);
      }
    }
    progress('comparing', done + batch.length, wanted.length);
  }
  if (file.mayLackValues && counts.replaced > 0) {
    throw new UsageError(
      `the file has no values, and would empty ${counts.replaced} keys: run etcdctl without --keys-only`,
    );
  }
  return { counts, changes };
}

export function kindOf({ verdict }: Change): 'created' | 'replaced' {
  return verdict === 'replaced' ? verdict : 'created';
}

/** Reads single keys: the range between them may be large, or forbidden to the caller. */
async function readPresent(client: Client, keys: readonly FileKey[]): Promise<readonly (KeyState | null)[]> {
  try {
    const { responses } = await client.with(bytes).txn({ then: keys.map(({ key }) => get(keyToBytes(key))) });
    return responses.map(({ entry }, at) => entry && stateOf(keys[at]!.key, entry));
  } catch (error) {
    if (!KvorumError.is(error, 'ERR_TOO_LARGE')) throw error;
    if (keys.length === 1) throw tooLarge(keys[0]!.key, error, '--max-key-bytes');
    const half = keys.length >> 1;
    return [...(await readPresent(client, keys.slice(0, half))), ...(await readPresent(client, keys.slice(half)))];
  }
}

/** Only the nodes know their limit. They get the largest value, under a false condition. */
export async function checkLargestValue(client: Client, { changes }: ImportPlan): Promise<void> {
  if (changes.length === 0) return;
  const sizeOf = (change: Change): number => Buffer.byteLength(change.put!.value, 'base64');
  const largest = changes.reduce((a, b) => (sizeOf(b) > sizeOf(a) ? b : a));
  const key = keyToBytes(largest.key);
  const never = [modRevision(key).is(0), modRevision(key).is(1)];
  try {
    await client.with(bytes).txn({ if: never, then: [put(key, Buffer.from(largest.put!.value, 'base64'))] });
  } catch (error) {
    throw KvorumError.is(error, 'ERR_TOO_LARGE') ? tooLarge(largest.key, error, '--max-value-bytes') : error;
  }
}

function tooLarge(key: ByteKey, cause: KvorumError, option: string): KvorumError {
  const message = `cannot import ${showKey(key).slice(0, 100)} (${cause.message}): raise ${option} of the nodes`;
  return new KvorumError(cause.code, `${message}. Nothing was written`, { cause, details: cause.details });
}

export async function writePlan(client: Client, plan: ImportPlan, progress: StepProgress): Promise<ImportCounts> {
  const counts = { ...plan.counts };
  const total = plan.changes.length;
  let done = 0;
  try {
    await writeChanges(client, plan.changes, (change, isWritten) => {
      if (!isWritten) {
        counts[kindOf(change)]--;
        counts.kept++;
      }
      progress('writing', ++done, total);
    });
  } catch (error) {
    if (!KvorumError.is(error)) throw error;
    throw withOutcome(error, error.outcome, `. ${done} of ${total} keys are done: repeat the command to continue`);
  }
  return counts;
}
