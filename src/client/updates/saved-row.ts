/**
 * Makes the argument of `save` from the JSON that the changes have left.
 *
 * `save` gets the output of the schema, as its type says. But it usually writes all columns, so an
 * untouched field must come back as `load` gave it. For example, `pg` reads a `date` as a Date at
 * local midnight. As JSON, that is a text in UTC, which names the day before in Berlin.
 */
import { textOf } from '../../base/utf8.ts';
import { invalid } from '../../errors.ts';
import { decoded, type Codec } from '../codec.ts';
import { comparableText, fieldOf, hasSchema, isObject, isPlainData, isSame, readingOf } from './json-values.ts';

/**
 * Parts of a loaded row, by their path and their JSON. A path has no indexes, because a change may
 * have moved the elements of a list.
 */
type LoadedParts = Map<string, Map<string, unknown>>;

const ELEMENT = '[]';

/**
 * Rejects with ERR_INVALID_ARGUMENT if the next `load` would give another value than `bytes`.
 * `mayBeOutput` is false if the database cannot store the output of the schema.
 */
export async function rowToSave(
  codec: Codec<unknown, never>,
  id: string,
  loaded: unknown,
  bytes: Uint8Array,
  mayBeOutput = true,
): Promise<unknown> {
  const text = textOf(bytes)!;
  const next: unknown = JSON.parse(text);
  const isPlain = isPlainData(loaded);
  if (!hasSchema(codec) && isPlain) return next;
  const output = await decoded(codec, bytes, id);
  if (isPlain && isPlainData(output) && JSON.stringify(output) === text) return output;
  const parts = collect(new Map(), loaded, '');
  const meant: unknown = JSON.parse(comparableText(output));
  // A schema that turns euros into cents would do so again with a saved output.
  for (const isOutput of mayBeOutput ? [true, false] : [false]) {
    const row = restore({ parts, isOutput }, next, output, '');
    if (isSame(await readingOf(codec, row), meant)) return row;
  }
  throw invalid(
    `the update of ${JSON.stringify(id)} is refused, because the schema would read the saved row differently: ` +
      'let the schema accept its own output unchanged',
    { details: { key: id } },
  );
}

function collect(parts: LoadedParts, part: unknown, path: string): LoadedParts {
  parts.getOrInsertComputed(path, () => new Map()).set(JSON.stringify(part), part);
  if (Array.isArray(part)) for (const element of part) collect(parts, element, path + ELEMENT);
  else if (typeof part === 'object' && part !== null && !('toJSON' in part) && !ArrayBuffer.isView(part)) {
    for (const [name, field] of Object.entries(part)) collect(parts, field, pathOf(path, name));
  }
  return parts;
}

function restore(
  context: { readonly parts: LoadedParts; readonly isOutput: boolean },
  next: unknown,
  output: unknown,
  path: string,
): unknown {
  const { parts, isOutput } = context;
  const loaded = next === undefined ? undefined : parts.get(path)?.get(JSON.stringify(next));
  if (loaded !== undefined && canStandFor(loaded, output)) return loaded;
  if (Array.isArray(next) && Array.isArray(output) && next.length === output.length) {
    return next.map((element, at) => restore(context, element, output[at], path + ELEMENT));
  }
  if (!isObject(next) || !isObject(output)) return isOutput ? output : next;
  const fields = Object.entries(output).map(([name, field]): [string, unknown] => [
    name,
    restore(context, fieldOf(next, name), field, pathOf(path, name)),
  ]);
  // Of the fields that the schema does not know, only those of the loaded row are saved.
  for (const [name, field] of Object.entries(next)) {
    const known = Object.hasOwn(output, name) ? undefined : parts.get(pathOf(path, name));
    const text = path.includes(ELEMENT) ? JSON.stringify(field) : known?.keys().next().value;
    if (known?.has(text!) === true) fields.push([name, known.get(text!)]);
  }
  return Object.fromEntries(fields);
}

/** Whether the schema has left a loaded part as it was, or has at least kept its primitive type. */
function canStandFor(loaded: unknown, output: unknown): boolean {
  if (typeof loaded !== 'object' && typeof loaded === typeof output) return true;
  return isPlainData(output) && isSame(loaded, output);
}

function pathOf(path: string, name: string): string {
  return `${path}.${encodeURIComponent(name.toWellFormed())}`;
}
