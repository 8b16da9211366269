/**
 * All defects. If a quoted line of the source changes, its defect must change as well;
 * defects.test.ts checks that.
 */
import type { Defect } from '../types.ts';
import { billing } from './billing.ts';
import { buffers } from './buffers.ts';
import { calls } from './calls.ts';
import { cells } from './cells.ts';
import { clocks } from './clocks.ts';
import { copies } from './copies.ts';
import { elections } from './elections.ts';
import { events } from './events.ts';
import { changingVoters, fleets } from './fleets.ts';
import { flows } from './flows.ts';
import { gossip } from './gossip.ts';
import { heap } from './heap.ts';
import { inputs } from './inputs.ts';
import { kit } from './kit.ts';
import { kitLocalReads } from './kit-local-reads.ts';
import { localReads } from './local-reads.ts';
import { lostWrites } from './lost-writes.ts';
import { machine } from './machine.ts';
import { members } from './members.ts';
import { membership } from './membership.ts';
import { nested } from './nested.ts';
import { pairs } from './pairs.ts';
import { payments } from './payments.ts';
import { reads } from './reads.ts';
import { renewals } from './renewals.ts';
import { replica } from './replica.ts';
import { replication } from './replication.ts';
import { runLists } from './run-lists.ts';
import { shards } from './shards.ts';
import { skips } from './skips.ts';
import { starts } from './starts.ts';
import { storage } from './storage.ts';
import { transactions } from './transactions.ts';
import { transport } from './transport.ts';
import { updates } from './updates.ts';
import { waits } from './waits.ts';
import { watchResponses } from './watch-responses.ts';

export const DEFECTS: readonly Defect[] = [
  ...elections,
  ...replication,
  ...reads,
  ...pairs,
  ...membership,
  ...machine,
  ...heap,
  ...nested,
  ...storage,
  ...replica,
  ...waits,
  ...calls,
  ...watchResponses,
  ...renewals,
  ...transport,
  ...gossip,
  ...members,
  ...starts,
  ...changingVoters,
  ...fleets,
  ...shards,
  ...updates,
  ...transactions,
  ...localReads,
  ...kitLocalReads,
  ...kit,
  ...flows,
  ...runLists,
  ...copies,
  ...lostWrites,
  ...clocks,
  ...events,
  ...inputs,
  ...payments,
  ...billing,
  ...cells,
  ...skips,
  ...buffers,
];
