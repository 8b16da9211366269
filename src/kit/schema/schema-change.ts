/** Compares two versions of a JSON Schema. A new version may only add optional fields. */
import { isDeepStrictEqual } from 'node:util';

import { isSchema, mapSubschemas, type JsonSchema } from './schema-tree.ts';

/** Keywords whose value is a list in which neither order nor repetitions matter. */
const SETS = ['enum', 'type', 'required', 'anyOf', 'allOf'];
/** Keywords whose values are schemas by name. */
const NAMED = ['properties', '$defs', 'definitions'];

/** Returns the changes that earlier events or subscribers may not fit. `path` names the schema. */
export function breakingChanges(path: string, before: unknown, after: unknown): string[] {
  if (!isSchema(before) || !isSchema(after)) {
    return isDeepStrictEqual(before, after) ? [] : [`${path}: was ${textOf(before)}, is ${textOf(after)}`];
  }
  const changes: string[] = [];
  for (const keyword of new Set([...Object.keys(before), ...Object.keys(after)])) {
    const [old, now] = [before[keyword], after[keyword]];
    if (isEquivalent({ [keyword]: old }, { [keyword]: now })) continue;
    if (NAMED.includes(keyword)) changes.push(...namedChanges(path, keyword, before, after));
    else if (keyword === 'required') changes.push(...requiredChanges(path, before, after));
    else if (keyword === 'items' && old !== undefined && now !== undefined) {
      changes.push(...breakingChanges(`${path}[]`, old, now));
    } else changes.push(`${path}: ${keyword} was ${textOf(old)}, is ${textOf(now)}`);
  }
  return changes;
}

/** Whether two schemas differ only in annotations, and in the order of lists that are sets. */
export function isEquivalent(one: JsonSchema, other: JsonSchema): boolean {
  return isDeepStrictEqual(normal(one), normal(other));
}

function namedChanges(path: string, keyword: string, before: JsonSchema, after: JsonSchema): string[] {
  const [old, now] = [before, after].map((schema) => (schema[keyword] ?? {}) as JsonSchema) as [JsonSchema, JsonSchema];
  const changes = Object.entries(old).flatMap(([name, schema]) =>
    Object.hasOwn(now, name) ? breakingChanges(`${path}.${name}`, schema, now[name]) : [`${path}.${name}: was removed`],
  );
  const isClosed = keyword === 'properties' && before['additionalProperties'] === false;
  if (isClosed) {
    const added = Object.keys(now).filter((name) => !Object.hasOwn(old, name));
    changes.push(...added.map((name) => `${path}.${name}: was added, but earlier versions refuse further fields`));
  }
  return changes;
}

function requiredChanges(path: string, before: JsonSchema, after: JsonSchema): string[] {
  const [old, now] = [before, after].map((schema) => (schema['required'] ?? []) as readonly string[]);
  return [
    ...now!.filter((name) => !old!.includes(name)).map((name) => `${path}.${name}: must be optional`),
    ...old!.filter((name) => !now!.includes(name)).map((name) => `${path}.${name}: must stay required`),
  ];
}

/** Returns the form that all equivalent schemas share. */
function normal(schema: JsonSchema): JsonSchema {
  const result = { ...mapSubschemas(schema, normal) };
  if (typeof result['type'] === 'string') result['type'] = [result['type']];
  for (const keyword of [...SETS, 'oneOf']) {
    const list = result[keyword];
    if (!Array.isArray(list)) continue;
    const texts = list.map(sortedJson);
    // A branch that `oneOf` has twice never matches.
    result[keyword] = (keyword === 'oneOf' ? texts : [...new Set(texts)]).toSorted();
  }
  const dependent = result['dependentRequired'];
  if (isSchema(dependent)) {
    const entries = Object.entries(dependent).map(([name, required]) => [name, normal({ required })]);
    result['dependentRequired'] = Object.fromEntries(entries);
  }
  return result;
}

/** Returns JSON with the fields of each object in the order of their names. */
function sortedJson(value: unknown): string {
  return JSON.stringify(value, (_, part: unknown) =>
    isSchema(part) ? Object.fromEntries(Object.entries(part).toSorted(([a], [b]) => (a < b ? -1 : 1))) : part,
  );
}

function textOf(value: unknown): string {
  return value === undefined ? 'absent' : JSON.stringify(value);
}
