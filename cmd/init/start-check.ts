/**
 * Runs the checks of `kvorum start` on the files of a member, apart from those that need its
 * machine. A wrong option would otherwise stop one member after the other, at their next restarts.
 */
import { messageOf } from '../../src/errors.ts';
import { resolveOptions as resolveNodeOptions } from '../../src/node/options/options.ts';
import { explainTiming, nodeOptions, start } from '../commands/start.ts';
import { resolveOptions } from '../parsing/options.ts';
import { MEMBER_CONFIG, type ClusterFolder } from './cluster-folder.ts';
import type { MemberConfig } from './member-configs.ts';

/** Options that name files of the machine. */
const UNREAD = { secretFile: undefined, httpTokenFile: undefined, joinTokenFile: undefined, initialPolicy: undefined };
const LOGGER = { debug() {}, info() {}, warn() {}, error() {} };

export interface StartInput {
  /** Variables of kvorum.env. */
  readonly variables: Readonly<Record<string, string>>;
  readonly secret: string;
  /** Keys of all commands, which may share the config. */
  readonly knownKeys: ReadonlySet<string>;
}

/** Throws ERR_CONFIG, which names the member. */
export function checkStart(
  folder: ClusterFolder,
  { address, keys }: MemberConfig,
  { variables, secret, knownKeys }: StartInput,
): void {
  const environment = { ...variables, KVORUM_SECRET: secret };
  const sources = {
    flags: {},
    environment,
    configFile: MEMBER_CONFIG,
    config: keys,
    knownKeys,
    workingDirectory: '/etc',
  };
  let given: ReadonlyMap<string, string> = new Map();
  try {
    const resolved = resolveOptions(start.options, sources);
    ({ given } = resolved);
    resolveNodeOptions({ ...nodeOptions({ ...resolved.values, ...UNREAD }, environment), logger: LOGGER });
  } catch (error) {
    throw folder.error(address.name, `the member would not start: ${messageOf(explainTiming(error, given))}`, error);
  }
}
