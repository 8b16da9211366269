/** Decides which fields of an error stand beside its message. Also runs in a browser. */
import type { RunError } from '../stored/run-description.ts';

/** Longest JSON text of fields that are all shown. The error of an SDK has thousands. */
const MAX_SHOWN = 120;
/** Fields that say which error it is. */
const NAMING_FIELDS: ReadonlySet<string> = new Set(['type', 'code', 'status', 'statusCode', 'outcome']);

/** Returns the JSON text of the fields to show, empty for none, and the number of the others. */
export function foldFields({ fields = {} }: RunError): { readonly shown: string; readonly folded: number } {
  // The outcome of each response is `unknown`, even of one that is a clear refusal.
  const all = Object.entries(fields).filter(([name]) => name !== 'outcome' || fields['code'] !== 'ERR_HTTP_RESPONSE');
  const isShort = (value: unknown): boolean => JSON.stringify(value).length <= MAX_SHOWN;
  const shown = isShort(fields) ? all : all.filter(([name, value]) => NAMING_FIELDS.has(name) && isShort(value));
  return {
    shown: shown.length === 0 ? '' : JSON.stringify(Object.fromEntries(shown)),
    folded: all.length - shown.length,
  };
}
