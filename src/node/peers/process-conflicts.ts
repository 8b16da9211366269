/**
 * Decides between processes of one member that run at the same time. Either the member was
 * restarted, and the link to its earlier process is dead but still open. Or machines have booted
 * from the disk image of a running member.
 *
 * A linked process keeps its link as long as it answers: any gap would let a copy in. Each newer
 * process is asked to wait, and the linked process is probed. If that is silent, its link is
 * closed, and the next handshake admits a newer process. If it answers for longer than a dead link
 * can last, the newer process runs on a copy.
 */
import type { NodeId } from '../../raft/types.ts';
import { KEEPALIVE_INTERVAL_MS, KEEPALIVE_MISSED } from '../../transport/limits.ts';
import type { Hello, Peer, Transport } from '../../transport/types.ts';
import type { Environment } from '../platform/env.ts';
import { fieldsOf } from './hello-fields.ts';

export interface ProcessConflictsOptions {
  readonly env: Pick<Environment, 'now' | 'after'>;
  readonly transport: () => Pick<Transport, 'peer' | 'hangUp' | 'stats'>;
  /** Sends the peer a frame that it answers. Returns false if this node cannot do that yet. */
  readonly probe: (peer: Peer) => boolean;
}

/** A dead link has been closed after this time, with one interval to spare. */
const DEAD_LINK_MS = KEEPALIVE_INTERVAL_MS * (KEEPALIVE_MISSED + 1);
/** Time for an answer. A process that was asked to wait returns after 2.5 to 5 s. */
const PROBE_MS = 2400;
/** Answers that prove a living process. The first may be an old frame that was read late. */
const ANSWERS = 2;
const MAX_WAITING = 256;

interface Conflict {
  /** The linked process. */
  readonly process: string;
  /** Newer process → when it came first, and `answers` at that time. */
  readonly waiting: Map<string, { readonly sinceMs: number; readonly answers: number }>;
  answers: number;
  cancelProbe: (() => void) | null;
}

export class ProcessConflicts {
  readonly #options: ProcessConflictsOptions;
  readonly #conflicts = new Map<NodeId, Conflict>();

  constructor(options: ProcessConflictsOptions) {
    this.#options = options;
  }

  /** Of the process that says this Hello. `null`: no other process of the member is linked. */
  judge(hello: Hello): 'wait' | 'copy' | null {
    const [{ id, bootEpoch }, { process }] = [hello, fieldsOf(hello)];
    const { env, transport } = this.#options;
    const linked = transport().peer(id);
    const other = linked && fieldsOf(linked.hello).process;
    if (linked === undefined || process === undefined || other === undefined || other === process) return null;
    // A word of an earlier process that is read late.
    if (bootEpoch < linked.hello.bootEpoch) return 'wait';
    const conflict = this.#conflictWith(id, other);
    const { waiting, answers } = conflict;
    const first = waiting.get(process) ?? { sinceMs: env.now(), answers };
    if (env.now() - first.sinceMs >= DEAD_LINK_MS && answers - first.answers >= ANSWERS) return 'copy';
    if (waiting.set(process, first).size > MAX_WAITING) waiting.delete(waiting.keys().next().value!);
    if (conflict.cancelProbe === null) this.#probe(linked, conflict);
    return 'wait';
  }

  forget(id: NodeId): void {
    this.#conflicts.get(id)?.cancelProbe?.();
    this.#conflicts.delete(id);
  }

  close(): void {
    for (const id of this.#conflicts.keys()) this.forget(id);
  }

  #conflictWith(id: NodeId, process: string): Conflict {
    if (this.#conflicts.get(id)?.process !== process) {
      this.forget(id);
      this.#conflicts.set(id, { process, waiting: new Map(), answers: 0, cancelProbe: null });
    }
    return this.#conflicts.get(id)!;
  }

  #probe(peer: Peer, conflict: Conflict): void {
    const { env, probe } = this.#options;
    const transport = this.#options.transport();
    const frames = (): number => transport.stats().peers.find(({ id }) => id === peer.id)?.framesReceived ?? 0;
    const [before, sentMs] = [frames(), env.now()];
    if (!probe(peer)) return;
    conflict.cancelProbe = env.after(PROBE_MS, () => {
      conflict.cancelProbe = null;
      if (transport.peer(peer.id) !== peer) return;
      if (frames() > before) conflict.answers++;
      // After a pause of this process, the answer may still wait in the socket.
      else if (env.now() - sentMs < 1.1 * PROBE_MS) transport.hangUp(peer.id);
    });
  }
}
