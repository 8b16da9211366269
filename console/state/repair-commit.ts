/**
 * Writes the commit of a repair as the body of `POST /v1/txn`. Its keys and values are plain text,
 * so the console's script does without the client's encoders, which also handle bytes and ranges.
 */
import type { RepairCommit } from '../../src/kit/browser-tools.ts';

export function txnBody(commit: RepairCommit): Record<string, unknown> {
  return {
    if: commit.if.map(({ operator, ...compared }) => ({ ...compared, op: operator })),
    then: commit.then.map(({ type, ...fields }) => ({ [type]: fields })),
  };
}
