/**
 * Accounts knows each accepted message and repeated start, and what has become of it. A message is
 * read, stands in the record of its run, is reported or refused, or still waits for its run.
 */
import type { PlannedMessage } from './cases.ts';
import { INVALID } from './flow-code.ts';

interface Sent extends Pick<PlannedMessage, 'id' | 'message'> {
  /** Id of the case. */
  readonly of: string;
  /** Lives of the run that have got the message. */
  readonly lives: Set<number>;
  isShown: boolean;
}

export class Accounts {
  /** The data of a message is its index. */
  readonly #sent: Sent[] = [];
  /** Id of a run → texts of its reports and refusals. */
  readonly #reports = new Map<string, string[]>();
  /** Ids that were started again after their end. */
  readonly #lateStarts: string[] = [];

  /** Returns the data for a new message of a case. */
  send(of: string, { id, message }: PlannedMessage): number {
    return this.#sent.push({ of, id, message, lives: new Set(), isShown: false }) - 1;
  }

  got(data: unknown, life: number): void {
    this.#sent[data as number]!.lives.add(life);
  }

  /** An operator can find the message with this data, or its sender has got a refusal. */
  shown(data: unknown): void {
    if (data !== INVALID) this.#sent[data as number]!.isShown = true;
  }

  startedLate(id: string): void {
    this.#lateStarts.push(id);
  }

  reported(id: string, text: string): void {
    if (/without reading|no more messages|has no effect|was dropped/u.test(text))
      this.#reports.set(id, [...(this.#reports.get(id) ?? []), text]);
  }

  *faults(): Iterable<readonly [id: string, fault: string]> {
    for (const id of this.#lateStarts) if (!this.#take(id, /has no effect/u)) yield [id, 'a start has vanished'];
    for (const { of, id, message, lives, isShown } of this.#sent) {
      if (lives.size > 1) yield [of, `two runs have got the same message ${message}`];
      if (lives.size > 0 || isShown) continue;
      const name = new RegExp(`messages?:? (.*, )?${message}\\b`, 'u');
      const isNamed = this.#reports.get(id)?.some((text) => name.test(text)) === true;
      if (!isNamed && !this.#take(id, /no more messages/u)) yield [of, `the message ${message} has vanished`];
    }
  }

  /** Such a report names no message, so it counts once. */
  #take(id: string, pattern: RegExp): boolean {
    const reports = this.#reports.get(id) ?? [];
    const index = reports.findIndex((text) => pattern.test(text));
    return index !== -1 && reports.splice(index, 1).length > 0;
  }
}
