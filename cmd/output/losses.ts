/** Describes what a recovery with --drop-damaged loses. */
import type { Losses, RevisionRange } from '../../src/node/backup/salvage.ts';
import { printable } from './output.ts';

const FATES = {
  intact: 'the current value is intact',
  lost: 'the current value is LOST, and the key is deleted',
  uncertain: 'UNCERTAIN: a lost write may have changed or deleted it, and its last known state is kept',
} as const;

export function lossesText(losses: Losses): string {
  if (losses.source === 'log') return 'The log is complete, and gives the whole state: nothing is dropped.\n';
  const { findings, dropped, keys, uncertain, unknownRevisions } = losses;
  const unknown = [
    ...unknownRevisions.map((range) => `which keys were written in ${shown(range)}: such keys may be missing`),
    ...(losses.mayLackOthers ? ['whether counters, shard spaces or idempotency keys are missing'] : []),
  ];
  const lists = [
    list('Damaged files', findings),
    list('Dropped records', dropped),
    list(
      'Keys',
      keys.map(({ key, current }) => `${JSON.stringify(key)}: ${FATES[current]}`),
    ),
    list('Kept, but perhaps out of date', uncertain),
    list('It cannot be known', unknown),
  ];
  const isWhole = dropped.length + keys.length + uncertain.length + unknown.length === 0;
  const policy =
    'If the cluster had an access policy, it may be missing or out of date: check it before clients connect.\n';
  return (
    lists.join('') +
    (isWhole ? 'The files and the log give the whole state: nothing is dropped.\n' : '') +
    (losses.isPolicyAffected ? policy : '')
  );
}

function list(title: string, lines: readonly string[]): string {
  return lines.length === 0 ? '' : `${title}:\n${lines.map((line) => `- ${printable(line)}\n`).join('')}`;
}

function shown({ from, to }: RevisionRange): string {
  if (to === null) return `the revisions from ${from} on`;
  return from === to ? `revision ${from}` : `the revisions ${from} to ${to}`;
}
