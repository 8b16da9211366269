/**
 * Reads and writes released.txt, the table of all names that the last release offers. A line has a
 * name and its parts, as `surfaceOf` finds them. Programs, scripts and dashboards rely on these
 * names, so a version may remove one only if its upgrade notes name it.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';

import { surfaceOf, type Surface } from './surface.ts';

export const ROOT = path.join(import.meta.dirname, '../..');
const FILE = path.join(import.meta.dirname, 'released.txt');
const NOTES = 'docs/reference/upgrade-notes.md';

export const REMOVAL_RULE =
  `a released name may be removed only if the first section "From …" of ${NOTES} has it in backticks. ` +
  'For a field or flag that exists elsewhere too, also name its type, route or command. Do not edit released.txt';

export function readReleased(): Surface {
  const lines = readFileSync(FILE, 'utf8').trimEnd().split('\n');
  return new Map(
    lines.map((line) => {
      const [thing = '', parts = ''] = line.split(': ');
      return [thing, new Set(parts.split(' ').filter((part) => part !== ''))] as const;
    }),
  );
}

export function readUpgradeNotes(): string {
  return readFileSync(path.join(ROOT, NOTES), 'utf8');
}

/** Names and parts of `before` that are missing in `now`, unless the upgrade `notes` name them. */
export function missingFrom(now: Surface, before: Surface, notes = ''): string[] {
  const remainingParts = new Set([...now.values()].flatMap((parts) => [...parts]));
  return [...before].flatMap(([thing, parts]) => {
    const today = now.get(thing);
    // For example, `kvorum/client LockOptions` is `LockOptions` in the notes.
    const isThingNamed = (): boolean => isNamed(thing.replace(/^(?:kvorum\S*|error|metric|command) /u, ''), notes);
    if (today === undefined) return isThingNamed() ? [] : [thing];
    // For example, `200:holders[].owner?` is `owner` in the notes.
    const isPartNamed = (part: string): boolean =>
      isNamed(part.replaceAll(/^.*[:.=]|\?$/gu, ''), notes) && (!remainingParts.has(part) || isThingNamed());
    return [...parts].filter((part) => !today.has(part) && !isPartNamed(part)).map((part) => `${thing}: ${part}`);
  });
}

/** True if the notes for the upgrade from the last release have `name` as a word in backticks. */
export function isNamed(name: string, notes: string): boolean {
  const section = notes.split(/^## /mu).find((each) => each.startsWith('From ')) ?? '';
  const word = new RegExp(`(?<![\\w-])${RegExp.escape(name)}(?![\\w/-])`, 'u');
  return section.matchAll(/`+([^`]+)`+/gu).some(([, code]) => word.test(code!.replaceAll(/\s+/gu, ' ')));
}

/** Replaces the table with `surface`. Throws if it lacks a name that the notes do not mention. */
export function release(surface: Surface, before: Surface): void {
  const missing = missingFrom(surface, before, readUpgradeNotes());
  if (missing.length > 0) throw new Error(`${REMOVAL_RULE}. Missing:\n  ${missing.join('\n  ')}`);
  const lines = [...surface].map(([thing, parts]) =>
    parts.size === 0 ? thing : `${thing}: ${[...parts].toSorted().join(' ')}`,
  );
  writeFileSync(FILE, `${lines.toSorted().join('\n')}\n`);
}

if (import.meta.main) {
  const before = readReleased();
  const surface = await surfaceOf(ROOT);
  release(surface, before);
  console.log(
    `${missingFrom(before, surface).length} names are new, and ${missingFrom(surface, before).length} are gone`,
  );
}
