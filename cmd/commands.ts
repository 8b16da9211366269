/** All commands, in the order of the help. */
import { access } from './commands/access.ts';
import { barrier } from './commands/barrier.ts';
import { cells } from './commands/cells.ts';
import type { CommandSection } from './command.ts';
import { compact } from './commands/compact.ts';
import { completions } from './commands/completions.ts';
import { webConsole } from './commands/console.ts';
import { counter } from './commands/counter.ts';
import { del } from './commands/del.ts';
import { dht } from './commands/dht.ts';
import { doctor } from './commands/doctor.ts';
import { elect } from './commands/elect.ts';
import { exportKeys } from './commands/export.ts';
import { found } from './commands/found.ts';
import { get } from './commands/get.ts';
import { importKeys } from './commands/import.ts';
import { init } from './commands/init.ts';
import { kit } from './commands/kit.ts';
import { lease } from './commands/lease.ts';
import { local } from './commands/local.ts';
import { lock } from './commands/lock.ts';
import { ls } from './commands/ls.ts';
import { member } from './commands/member.ts';
import { put } from './commands/put.ts';
import { recover } from './commands/recover.ts';
import { sem } from './commands/sem.ts';
import { service } from './commands/service.ts';
import { shards } from './commands/shards.ts';
import { snapshot } from './commands/snapshot.ts';
import { start } from './commands/start.ts';
import { status } from './commands/status.ts';
import { token } from './commands/token.ts';
import { txn } from './commands/txn.ts';
import { undo } from './commands/undo.ts';
import { upgrade } from './commands/upgrade.ts';
import { usage } from './commands/usage.ts';
import { watch } from './commands/watch.ts';

export const COMMANDS: readonly CommandSection[] = [
  { heading: 'Nodes:', commands: [local, init, start, found] },
  { heading: 'Data:', commands: [put, get, del, undo, ls, watch, txn, exportKeys, importKeys, compact] },
  { heading: 'Coordination:', commands: [lock, sem, elect, barrier, counter, lease] },
  { heading: 'Services:', commands: [service, shards, kit] },
  {
    heading: 'Cluster:',
    commands: [status, doctor, usage, webConsole, member, token, access, snapshot, recover, upgrade, cells, dht],
  },
  { heading: 'Shell:', commands: [completions(() => COMMANDS)] },
];
