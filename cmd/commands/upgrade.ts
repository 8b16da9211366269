/** `kvorum upgrade`: how far a rolling upgrade is, and its last step. */
import type { Connection } from '../requests/client.ts';
import type { Cluster, Member } from '../output/cluster-view.ts';
import type { CommandDeclaration } from '../command.ts';
import { CLIENT_OPTIONS, connectionOf } from '../requests/connection.ts';
import { EXIT, type ExitCode } from '../exit.ts';
import { option, type Options, type Values } from '../parsing/options.ts';
import { printable, table, printAnswer } from '../output/output.ts';
import { flag } from '../parsing/parse.ts';

const OPTIONS = {
  finish: option({
    flags: '--finish',
    description: 'raise the feature level; no member can go back to an older version after that',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
  ...CLIENT_OPTIONS,
} satisfies Options;

/** Next step of the operator. `start`: members that cannot be reached. */
type NextStep = 'upgrade' | 'start' | 'finish' | 'nothing';

interface Progress {
  readonly clusterId: string;
  /** Feature level of the cluster. */
  readonly featureLevel: number;
  /** Highest feature level that a member supports. */
  readonly supported: number;
  readonly next: NextStep;
  readonly members: readonly Member[];
}

export const upgrade: CommandDeclaration<typeof OPTIONS> = {
  name: 'upgrade',
  summary: 'show how far a rolling upgrade is, or finish it',
  description:
    'Show the version of each member, the feature level that it supports, and what to do next.\n' +
    'An upgraded member can go back to the older version until the upgrade is finished.\n' +
    '--finish needs all members to be upgraded and reachable: exit code 4 if they are not. It may be repeated.',
  args: [],
  options: OPTIONS,
  examples: [
    ['kvorum upgrade', 'after the upgrade of each member'],
    ['kvorum upgrade --finish', 'when you no longer need a rollback'],
    ['kvorum upgrade -o json', 'for programs'],
  ],
  run: async ({ values }) => {
    const connection = connectionOf(values);
    if (values.finish) return await finish(values, connection);
    const { allViews, bestOf } = await import('../output/cluster-view.ts');
    const progress = progressOf(bestOf((await allViews(connection)).map(({ cluster }) => cluster)));
    await printAnswer(values, progress, shown(progress));
    return EXIT.ok;
  },
};

async function finish(values: Values<typeof OPTIONS>, connection: Connection): Promise<ExitCode> {
  const { callJson } = await import('../requests/client.ts');
  const request = { method: 'POST', path: '/v1/cluster/upgrade', repeatable: true } as const;
  const answer = await callJson(connection, request);
  const { featureLevel, changed } = answer as { readonly featureLevel: number; readonly changed: boolean };
  const text = changed
    ? `the upgrade is finished: the cluster has feature level ${featureLevel}\n`
    : `nothing to finish: the cluster has feature level ${featureLevel} already\n`;
  await printAnswer(values, { featureLevel, changed }, text);
  return EXIT.ok;
}

function progressOf({ clusterId, featureLevel, members: all }: Cluster): Progress {
  const members = all.filter(({ role }) => role !== 'agent');
  const supported = Math.max(featureLevel, ...members.map((member) => member.featureLevel ?? featureLevel));
  return { clusterId, featureLevel, supported, next: nextStep(members, featureLevel, supported), members };
}

function nextStep(members: readonly Member[], featureLevel: number, supported: number): NextStep {
  if (supported === featureLevel) return 'nothing';
  if (members.some((member) => isBehind(member, supported))) return 'upgrade';
  return members.every(isReachable) ? 'finish' : 'start';
}

function isBehind({ featureLevel }: Member, supported: number): boolean {
  return featureLevel !== null && featureLevel < supported;
}

function isReachable({ health, featureLevel }: Member): boolean {
  return health !== 'unreachable' && featureLevel !== null;
}

function shown(progress: Progress): string {
  const rows = progress.members.map(({ name, role, health, version, featureLevel, protocols }) =>
    [
      name,
      role,
      health,
      version ?? '-',
      String(featureLevel ?? '-'),
      protocols === null ? '-' : [...new Set(protocols)].join('-'),
    ].map(printable),
  );
  return (
    `cluster ${progress.clusterId}, feature level ${progress.featureLevel}\n\n` +
    `${table(['NAME', 'ROLE', 'HEALTH', 'VERSION', 'SUPPORTS', 'PROTOCOL'], rows)}\n${advice(progress)}\n`
  );
}

function advice({ next, members, supported }: Progress): string {
  const names = (of: (member: Member) => boolean): string =>
    members
      .filter(of)
      .map(({ name }) => printable(name))
      .join(', ');
  const goingBack = 'until then, members can go back to the older version';
  switch (next) {
    case 'upgrade':
      return `next: upgrade ${names((member) => isBehind(member, supported))}, one at a time; ${goingBack}`;
    case 'start':
      return `next: start ${names((member) => !isReachable(member))}, or remove it; ${goingBack}`;
    case 'finish':
      return `next: \`kvorum upgrade --finish\`, for feature level ${supported}; ${goingBack}`;
    case 'nothing':
      return 'nothing to do: the members support no higher feature level';
  }
}
