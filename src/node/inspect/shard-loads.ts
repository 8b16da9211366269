/**
 * Loads of shards. An instance reports them with its syncs, to the member that serves it. A member
 * asks the others while somebody reads the loads of a space. So they cost no entry in the log, and
 * a cluster that nobody looks at sends nothing.
 */
import type { Messenger, Question } from '../peers/messenger.ts';
import type { Environment } from '../platform/env.ts';
import type { NodeId } from '../../raft/types.ts';
import { decodeLoads, encodeLoads, type LoadReport, type LoadsOfInstance } from './load-frames.ts';

export interface ShardLoadsOptions {
  readonly env: Pick<Environment, 'now'>;
  readonly messenger: Messenger;
  /** Leases of the instances of a space. */
  leasesOf(space: string): Iterable<number>;
  /** Whether an instance has this lease. */
  hasInstance(lease: number): boolean;
}

/** Shortest interval at which the other members are asked. */
const ASK_EVERY_MS = 1000;
/** A reader that comes later than this after the last one waits for the answers. */
const FRESH_MS = 5000;
/** Longest wait for the answers. */
const ANSWERS_MS = 250;

interface Report {
  readonly atMs: number;
  readonly loads: LoadsOfInstance;
  /** The instance has reported to this node. */
  readonly isOwn: boolean;
}

export class ShardLoads {
  readonly #options: ShardLoadsOptions;
  /** Newest report of each instance by its lease. */
  readonly #reports = new Map<number, Report>();
  /** Last question about each space. */
  readonly #questions = new Map<string, { readonly askedAt: number; readonly question: Question }>();

  constructor(options: ShardLoadsOptions) {
    this.#options = options;
  }

  /** An instance has reported to this node. */
  report(lease: number, loads: LoadsOfInstance): void {
    this.#add(lease, { atMs: this.#options.env.now(), loads, isOwn: true });
  }

  /** Newest loads of an instance; null if it has reported none. */
  of(lease: number): LoadsOfInstance | null {
    return this.#reports.get(lease)?.loads ?? null;
  }

  /** Collects the loads of a space from all members. Only the first reader waits for them. */
  async read(space: string): Promise<void> {
    const now = this.#options.env.now();
    const last = this.#questions.get(space);
    if (last === undefined || now - last.askedAt >= FRESH_MS) await this.#ask(space, now).ended;
    else if (now - last.askedAt >= ASK_EVERY_MS) this.#ask(space, now);
    else await last.question.ended;
  }

  /** Throws for a malformed frame. */
  frame(from: NodeId, bytes: Uint8Array): void {
    const message = decodeLoads(bytes);
    const now = this.#options.env.now();
    if (message.type === 'ask') {
      this.#options.messenger.send(
        from,
        encodeLoads({ ...message, type: 'reports', reports: this.#ownReports(message.space, now) }),
      );
      return;
    }
    for (const { lease, ageMs, loads } of message.reports) this.#add(lease, { atMs: now - ageMs, loads, isOwn: false });
    this.#questions.get(message.space)?.question.answered(from);
  }

  close(): void {
    for (const { question } of this.#questions.values()) question.end();
  }

  #ask(space: string, now: number): Question {
    for (const [name, { askedAt }] of this.#questions) if (now - askedAt >= FRESH_MS) this.#questions.delete(name);
    const question = this.#options.messenger.askMembers(encodeLoads({ type: 'ask', space }), ANSWERS_MS);
    this.#questions.set(space, { askedAt: now, question });
    return question;
  }

  #ownReports(space: string, now: number): LoadReport[] {
    const reports: LoadReport[] = [];
    for (const lease of this.#options.leasesOf(space)) {
      const report = this.#reports.get(lease);
      if (report?.isOwn === true) reports.push({ lease, ageMs: now - report.atMs, loads: report.loads });
    }
    return reports;
  }

  #add(lease: number, report: Report): void {
    const known = this.#reports.get(lease);
    // An instance that has changed its node has older reports elsewhere.
    if (known !== undefined && known.atMs >= report.atMs) return;
    if (known === undefined) {
      for (const one of this.#reports.keys()) if (!this.#options.hasInstance(one)) this.#reports.delete(one);
    }
    this.#reports.set(lease, report);
  }
}
